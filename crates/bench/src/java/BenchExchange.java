import io.aeron.Subscription;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.FragmentHandler;
import io.aeron.logbuffer.Header;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.LongBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.agrona.DirectBuffer;
import sbe.AnswerDecoder;
import sbe.EventDecoder;
import sbe.Kind;
import sbe.MessageHeaderDecoder;
import sbe.MessageHeaderEncoder;
import sbe.OrderEncoder;

/**
 * Aeron's client of the exchange. It sends the same orders as Coracle's, and measures in the same
 * way: see {@code roles/trader.rs} and {@code trading/script.rs}.
 */
final class BenchExchange extends BenchCluster.Session {
    private static final long SECOND_NS = 1_000_000_000L;
    private static final int INSTRUMENTS = 100;
    private static final int FIRMS = 10;
    private static final long FIRST_ID = 1L << 32;
    private static final int WINDOW = 16_384;
    private static final int EVENTS_BEHIND_MAX = 32_768;
    private static final int DUE_MASK = (1 << 20) - 1;
    private static final int ORDER_LENGTH =
        MessageHeaderEncoder.ENCODED_LENGTH + OrderEncoder.BLOCK_LENGTH;

    /** For each step: how far back its order was placed, 1 if it sells, price and amount. */
    private final LongBuffer script;
    private final int steps;
    private final long rate;
    private final Subscription marketData;
    private final FragmentHandler marketDataHandler = this::onMarketData;
    private final long[] due = new long[DUE_MASK + 1];
    private final BenchFixedRate.Latencies[] times = {
        new BenchFixedRate.Latencies(), new BenchFixedRate.Latencies(),
        new BenchFixedRate.Latencies()};
    private final MessageHeaderDecoder headerDecoder = new MessageHeaderDecoder();
    private final MessageHeaderEncoder headerEncoder = new MessageHeaderEncoder();
    private final OrderEncoder order = new OrderEncoder();
    private final AnswerDecoder answer = new AnswerDecoder();
    private final EventDecoder event = new EventDecoder();
    private final BufferClaim claim = new BufferClaim();
    private long sentCount;
    private long answered;
    private long eventsBehind;
    private long fillCount;
    private long fillHash;
    private long tradeHash;
    /** Time of the first message in this poll, used for all of them; 0 before it. */
    private long receivedAt;

    private BenchExchange(final Bench bench) throws IOException {
        super(bench, false);
        script = ByteBuffer.wrap(Files.readAllBytes(Path.of(bench.text("script"))))
            .order(ByteOrder.LITTLE_ENDIAN).asLongBuffer();
        steps = script.capacity() / 4;
        rate = bench.number("rate");
        marketData =
            aeron.addSubscription(bench.text("market-data"), ExchangeService.MARKET_DATA_STREAM);
    }

    private int stepOf(final long number) {
        final long lead = number % INSTRUMENTS * steps / INSTRUMENTS;
        return 4 * (int) ((number / INSTRUMENTS + lead) % steps);
    }

    private boolean sendOrder(final long at) {
        if (clusters[0].tryClaim(ORDER_LENGTH, claim) < 0) {
            return false;
        }
        final int step = stepOf(sentCount);
        final long back = script.get(step);
        final int offset = claim.offset() + AeronCluster.SESSION_HEADER_LENGTH;
        order.wrapAndApplyHeader(claim.buffer(), offset, headerEncoder)
            .kind(back > 0 ? Kind.CANCEL : script.get(step + 1) > 0 ? Kind.SELL : Kind.BUY)
            .id(FIRST_ID + sentCount - back * INSTRUMENTS)
            .instrument((int) (sentCount % INSTRUMENTS))
            .firm((int) (sentCount / INSTRUMENTS % FIRMS))
            .price(script.get(step + 2))
            .amount(script.get(step + 3));
        claim.commit();
        due[(int) sentCount++ & DUE_MASK] = at;
        return true;
    }

    private void record(final int kind, final long number) {
        if (receivedAt == 0) {
            receivedAt = System.nanoTime();
        }
        times[kind].record(receivedAt - due[(int) number & DUE_MASK]);
    }

    @Override
    public void onMessage(final long clusterSessionId, final long timestamp,
        final DirectBuffer buffer, final int offset, final int length, final Header header) {
        if (headerDecoder.wrap(buffer, offset).templateId() == AnswerDecoder.TEMPLATE_ID) {
            answer.wrapAndApplyHeader(buffer, offset, headerDecoder);
            eventsBehind += 3 * answer.trades() + (answer.open() > 0 ? 1 : 0);
            record(0, answered++);
            return;
        }
        event.wrapAndApplyHeader(buffer, offset, headerDecoder);
        eventsBehind--;
        fillHash = ((fillHash * 31 + event.id()) * 31 + event.price()) * 31 + event.amount();
        if (++fillCount % 2 == 0) {
            record(1, event.id() - FIRST_ID);
        }
    }

    private void onMarketData(
        final DirectBuffer buffer, final int offset, final int length, final Header header) {
        final Kind kind = event.wrapAndApplyHeader(buffer, offset, headerDecoder).kind();
        eventsBehind--;
        if (kind == Kind.TRADE) {
            tradeHash = ((tradeHash * 31 + event.id()) * 31 + event.price()) * 31 + event.amount();
        } else if (kind != Kind.CANCEL) {
            record(2, event.id() - 1);
        }
    }

    /** Sends for a span, and waits for all answers and events. Returns the time of that. */
    private long run(final long span) {
        for (final BenchFixedRate.Latencies it : times) {
            it.clear();
        }
        final long start = System.nanoTime();
        final long first = sentCount;
        while (true) {
            final long now = System.nanoTime();
            if (now - start > 2 * span + 30 * SECOND_NS) {
                throw new IllegalStateException("no more answers or events arrive");
            }
            receivedAt = 0;
            int done = step() + poll();
            receivedAt = 0;
            done += marketData.poll(marketDataHandler, 1_024);
            final long at = System.nanoTime();
            while (true) {
                final long count = sentCount - first;
                final long next = rate == 0
                    ? at : start + count / rate * SECOND_NS + count % rate * SECOND_NS / rate;
                if (next - start >= span || at - start >= 2 * span) {
                    if (answered == sentCount && eventsBehind == 0) {
                        return Math.max(span, at - start);
                    }
                    break;
                } else if (next - at > 0 || sentCount - answered >= WINDOW
                    || eventsBehind >= EVENTS_BEHIND_MAX || !sendOrder(next)) {
                    break;
                }
                done++;
            }
            if (done == 0) {
                idle.idle();
            }
        }
    }

    static void trader(final Bench bench) throws IOException, InterruptedException {
        final BenchExchange client = new BenchExchange(bench);
        client.open();
        while (client.marketData.imageCount() < bench.text("ingress").split(",").length) {
            client.clusters[0].sendKeepAlive();
            client.step();
            Thread.sleep(1);
        }
        bench.warmUp(span -> {
            client.run(span);
            return client.times[0].total;
        });
        Bench.printMeasuring();
        final long duration = client.run(bench.nanos("measure-ms"));
        for (int kind = 0; kind < client.times.length; kind++) {
            client.times[kind].write(bench.text("out") + kind);
        }
        Bench.printResult(client.times[0].total, 0, duration);
        System.out.println(
            "TRADES " + client.sentCount + " " + client.fillHash + " " + client.tradeHash);
        Bench.serve();
    }
}
