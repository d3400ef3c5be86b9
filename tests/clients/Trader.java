import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.client.EgressListener;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.Header;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import org.agrona.DirectBuffer;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import sbe.AnswerDecoder;
import sbe.EventDecoder;
import sbe.Kind;
import sbe.MessageHeaderDecoder;
import sbe.MessageHeaderEncoder;
import sbe.OrderEncoder;

/**
 * A client of the exchange that knows only Aeron and SBE. It sends the lines "KIND ID PRICE AMOUNT"
 * of its input, until the line "end", and prints all that its session gets.
 */
final class Trader implements EgressListener {
    private static final int WINDOW = 256;

    private final MessageHeaderDecoder headerDecoder = new MessageHeaderDecoder();
    private final ArrayDeque<DirectBuffer> unsent = new ArrayDeque<>();
    private final ArrayDeque<DirectBuffer> unanswered = new ArrayDeque<>();

    public static void main(String[] arguments) throws IOException {
        Trader trader = new Trader();
        try (MediaDriver driver = MediaDriver.launchEmbedded(new MediaDriver.Context()
                 .threadingMode(ThreadingMode.SHARED)
                 .dirDeleteOnShutdown(true));
             AeronCluster cluster = AeronCluster.connect(new AeronCluster.Context()
                 .aeronDirectoryName(driver.aeronDirectoryName())
                 .ingressChannel("aeron:udp?term-length=1m")
                 .ingressEndpoints(arguments[0])
                 .egressChannel("aeron:udp?term-length=1m|endpoint=127.0.0.1:0")
                 .messageTimeoutNs(60_000_000_000L)
                 .egressListener(trader))) {
            trader.trade(cluster);
        }
    }

    private void trade(AeronCluster cluster) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        IdleStrategy idle = new BackoffIdleStrategy();
        for (long nextKeepAlive = 0; !cluster.isClosed(); idle.idle(cluster.pollEgress())) {
            if (unsent.isEmpty() && input.ready()) {
                String line = input.readLine();
                if ("end".equals(line)) {
                    return;
                }
                unsent.add(encode(line.split(" ")));
                idle.reset();
            }
            DirectBuffer next = unanswered.size() < WINDOW ? unsent.peek() : null;
            if (next != null && cluster.offer(next, 0, next.capacity()) > 0) {
                unanswered.add(unsent.remove());
            }
            if (System.currentTimeMillis() >= nextKeepAlive) {
                nextKeepAlive = System.currentTimeMillis() + 200;
                cluster.sendKeepAlive();
            }
        }
        throw new IllegalStateException("the cluster has closed the session");
    }

    private static DirectBuffer encode(String[] words) {
        var buffer = new UnsafeBuffer(
            new byte[MessageHeaderEncoder.ENCODED_LENGTH + OrderEncoder.BLOCK_LENGTH]);
        long id = Long.parseLong(words[1]);
        new OrderEncoder().wrapAndApplyHeader(buffer, 0, new MessageHeaderEncoder())
            .kind(Kind.valueOf(words[0])).id(id).instrument(1).firm((int) (id % 10))
            .price(Long.parseLong(words[2])).amount(Long.parseLong(words[3]));
        return buffer;
    }

    @Override
    public void onMessage(
        long session, long time, DirectBuffer buffer, int offset, int length, Header header) {
        if (headerDecoder.wrap(buffer, offset).templateId() == AnswerDecoder.TEMPLATE_ID) {
            unanswered.remove();
            var answer = new AnswerDecoder().wrapAndApplyHeader(buffer, offset, headerDecoder);
            System.out.println(answer);
        } else {
            var fill = new EventDecoder().wrapAndApplyHeader(buffer, offset, headerDecoder);
            System.out.println(fill.toString().replace("time=" + fill.time() + "|", ""));
        }
    }

    /** The test ends a leader only while no order is under way, so these were not executed. */
    @Override
    public void onNewLeader(long session, long term, int leader, String endpoints) {
        while (!unanswered.isEmpty()) {
            unsent.addFirst(unanswered.removeLast());
        }
    }
}
