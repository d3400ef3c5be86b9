import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.Header;
import java.util.Arrays;
import org.agrona.DirectBuffer;
import org.agrona.collections.Long2ObjectHashMap;
import org.agrona.concurrent.UnsafeBuffer;
import sbe.AnswerEncoder;
import sbe.EventEncoder;
import sbe.Kind;
import sbe.MessageHeaderDecoder;
import sbe.MessageHeaderEncoder;
import sbe.OrderDecoder;
import sbe.OrderEncoder;

/**
 * The matching of the crate {@code exchange} on Aeron Cluster. Orders and levels come from pools,
 * and messages are encoded in the log buffers, so a warm service allocates nothing.
 */
public final class ExchangeService extends BenchCluster.Service {
    static final int MARKET_DATA_STREAM = 1_001;
    /**
     * A record of a snapshot begins with two numbers: an instrument and its sequence; or -1 and the
     * count of commands; or a session and the number of its order, which then follows.
     */
    private static final int NUMBERS_LENGTH = 2 * Long.BYTES;
    private static final int ANSWER_LENGTH =
        MessageHeaderEncoder.ENCODED_LENGTH + AnswerEncoder.BLOCK_LENGTH;
    private static final int EVENT_LENGTH =
        MessageHeaderEncoder.ENCODED_LENGTH + EventEncoder.BLOCK_LENGTH;

    private static final class Trader {
        final Long2ObjectHashMap<Order> orders = new Long2ObjectHashMap<>(1 << 17, 0.55f, true);
        ClientSession session;
    }

    /** The orders of a level form a ring. Its head has the price, and is no order itself. */
    private static final class Order {
        Order previous;
        Order next;
        Trader trader;
        Side side;
        long id;
        long number;
        long price;
        long amount;
        int firm;
    }

    /** The levels in the order of their ranks. The best is the last, so most changes move little. */
    private static final class Side {
        final Book book;
        final long sign;
        long[] ranks = new long[256];
        Order[] levels = new Order[256];
        int count;

        Side(final Book book, final long sign) {
            this.book = book;
            this.sign = sign;
        }

        int find(final long price) {
            return Arrays.binarySearch(ranks, 0, count, sign * price);
        }
    }

    private static final class Book {
        final Side bids = new Side(this, 1);
        final Side asks = new Side(this, -1);
        int instrument;
        long sequence;
    }

    private final String channel;
    private final Book[] books = new Book[1 << 16];
    private final Long2ObjectHashMap<Trader> traders = new Long2ObjectHashMap<>();
    private final MessageHeaderDecoder headerDecoder = new MessageHeaderDecoder();
    private final MessageHeaderEncoder headerEncoder = new MessageHeaderEncoder();
    private final OrderDecoder request = new OrderDecoder();
    private final AnswerEncoder answer = new AnswerEncoder();
    private final EventEncoder event = new EventEncoder();
    private final BufferClaim claim = new BufferClaim();
    private ExclusivePublication marketData;
    private Order pool;
    private long commands;

    /** For Aeron's own container. */
    public ExchangeService() {
        this(System.getProperty("exchange.market.data", "aeron:ipc"));
    }

    ExchangeService(final String channel) {
        this.channel = channel;
    }

    @Override
    public void onStart(final Cluster cluster, final Image snapshotImage) {
        super.onStart(cluster, snapshotImage);
        marketData = cluster.aeron().addExclusivePublication(channel, MARKET_DATA_STREAM);
        cluster.forEachClientSession(session -> onSessionOpen(session, 0));
        while (snapshotImage != null && !snapshotImage.isEndOfStream()) {
            cluster.idleStrategy().idle(snapshotImage.poll(this::restore, 256));
        }
    }

    private void restore(
        final DirectBuffer buffer, final int offset, final int length, final Header header) {
        final long owner = buffer.getLong(offset);
        final long number = buffer.getLong(offset + Long.BYTES);
        if (length > NUMBERS_LENGTH) {
            request.wrapAndApplyHeader(buffer, offset + NUMBERS_LENGTH, headerDecoder);
            final Book book = book(request.instrument());
            commands = number;
            rest(traders.get(owner), request.kind() == Kind.BUY ? book.bids : book.asks,
                request.price(), request.amount());
        } else if (owner >= 0) {
            book((int) owner).sequence = number;
        } else {
            commands = number;
        }
    }

    @Override
    public void onTakeSnapshot(final ExclusivePublication snapshot) {
        final UnsafeBuffer record = new UnsafeBuffer(new byte[64]);
        for (final Book book : books) {
            if (book != null) {
                save(snapshot, record, book.bids, Kind.BUY);
                save(snapshot, record, book.asks, Kind.SELL);
                save(snapshot, record, book.instrument, book.sequence, 0);
            }
        }
        save(snapshot, record, -1, commands, 0);
    }

    private void save(
        final Publication snapshot, final UnsafeBuffer record, final Side side, final Kind kind) {
        final OrderEncoder encoder = new OrderEncoder();
        for (final Order head : Arrays.copyOf(side.levels, side.count)) {
            for (Order it = head.next; it != head; it = it.next) {
                encoder.wrapAndApplyHeader(record, NUMBERS_LENGTH, headerEncoder).kind(kind)
                    .id(it.id).instrument(side.book.instrument).firm(it.firm).price(it.price)
                    .amount(it.amount);
                save(snapshot, record, it.trader.session.id(), it.number,
                    encoder.limit() - NUMBERS_LENGTH);
            }
        }
    }

    private void save(final Publication snapshot, final UnsafeBuffer record, final long owner,
        final long number, final int orderLength) {
        record.putLong(0, owner);
        record.putLong(Long.BYTES, number);
        while (snapshot.offer(record, 0, NUMBERS_LENGTH + orderLength) < 0) {
            cluster.idleStrategy().idle();
        }
    }

    @Override
    public void onSessionOpen(final ClientSession session, final long timestamp) {
        final Trader trader = new Trader();
        trader.session = session;
        traders.put(session.id(), trader);
    }

    @Override
    public void onSessionClose(
        final ClientSession session, final long timestamp, final CloseReason closeReason) {
        traders.remove(session.id()).orders.values().forEach(this::cancel);
    }

    @Override
    public void onSessionMessage(final ClientSession session, final long timestamp,
        final DirectBuffer buffer, final int offset, final int length, final Header header) {
        request.wrapAndApplyHeader(buffer, offset, headerDecoder);
        final Trader trader = traders.get(session.id());
        commands++;
        if (request.kind() == Kind.CANCEL) {
            final Order order = trader.orders.remove(request.id());
            answer(session, order == null ? -1 : cancel(order), 0, 0);
        } else if (request.amount() <= 0 || trader.orders.containsKey(request.id())) {
            answer(session, -1, 0, 0);
        } else {
            place(trader);
        }
    }

    private Book book(final int instrument) {
        if (books[instrument] == null) {
            books[instrument] = new Book();
            books[instrument].instrument = instrument;
        }
        return books[instrument];
    }

    private void place(final Trader trader) {
        final Book book = book(request.instrument());
        final boolean buys = request.kind() == Kind.BUY;
        final Side other = buys ? book.asks : book.bids;
        final long price = request.price();
        long open = request.amount();
        long trades = 0;
        while (open > 0 && other.count > 0 && other.ranks[other.count - 1] >= other.sign * price) {
            final Order maker = other.levels[other.count - 1].next;
            final long amount = Math.min(open, maker.amount);
            publish(book, Kind.TRADE, maker.number, maker.price, amount);
            fill(maker.trader, maker.firm, maker.id, maker.price, amount);
            fill(trader, request.firm(), request.id(), maker.price, amount);
            open -= amount;
            trades++;
            maker.amount -= amount;
            if (maker.amount == 0) {
                maker.trader.orders.remove(maker.id);
                unlink(maker);
            }
        }
        if (open > 0) {
            rest(trader, buys ? book.bids : book.asks, price, open);
            publish(book, request.kind(), commands, price, open);
        }
        answer(trader.session, open, trades, request.amount() - open);
    }

    private void rest(final Trader trader, final Side side, final long price, final long amount) {
        int index = side.find(price);
        if (index < 0) {
            index = -index - 1;
            if (side.count == side.ranks.length) {
                side.ranks = Arrays.copyOf(side.ranks, 2 * side.count);
                side.levels = Arrays.copyOf(side.levels, 2 * side.count);
            }
            System.arraycopy(side.ranks, index, side.ranks, index + 1, side.count - index);
            System.arraycopy(side.levels, index, side.levels, index + 1, side.count++ - index);
            final Order head = take();
            head.previous = head;
            head.next = head;
            side.ranks[index] = side.sign * price;
            side.levels[index] = head;
        }
        final Order order = take();
        order.trader = trader;
        order.side = side;
        order.id = request.id();
        order.firm = request.firm();
        order.number = commands;
        order.price = price;
        order.amount = amount;
        order.next = side.levels[index];
        order.previous = order.next.previous;
        order.previous.next = order;
        order.next.previous = order;
        trader.orders.put(order.id, order);
    }

    private long cancel(final Order order) {
        publish(order.side.book, Kind.CANCEL, order.number, 0, 0);
        unlink(order);
        return order.amount;
    }

    private void unlink(final Order order) {
        order.previous.next = order.next;
        order.next.previous = order.previous;
        if (order.previous == order.next) {
            final Side side = order.side;
            final int index = side.find(order.price);
            System.arraycopy(side.ranks, index + 1, side.ranks, index, --side.count - index);
            System.arraycopy(side.levels, index + 1, side.levels, index, side.count - index);
            release(order.next);
        }
        release(order);
    }

    private Order take() {
        final Order order = pool == null ? new Order() : pool;
        pool = order.next;
        return order;
    }

    private void release(final Order order) {
        order.next = pool;
        pool = order;
    }

    private void answer(
        final ClientSession session, final long open, final long trades, final long volume) {
        if (claim(session, ANSWER_LENGTH)) {
            final int offset = claim.offset() + AeronCluster.SESSION_HEADER_LENGTH;
            answer.wrapAndApplyHeader(claim.buffer(), offset, headerEncoder)
                .open(open).trades(trades).volume(volume);
            claim.commit();
        }
    }

    private void fill(
        final Trader trader, final int firm, final long id, final long price, final long amount) {
        if (claim(trader.session, EVENT_LENGTH)) {
            final int offset = claim.offset() + AeronCluster.SESSION_HEADER_LENGTH;
            event.wrapAndApplyHeader(claim.buffer(), offset, headerEncoder).kind(Kind.TRADE)
                .topic(firm).sequence(0).id(id).price(price).amount(amount).time(cluster.time());
            claim.commit();
        }
    }

    private void publish(
        final Book book, final Kind kind, final long number, final long price, final long amount) {
        book.sequence++;
        if (claim(null, EVENT_LENGTH)) {
            event.wrapAndApplyHeader(claim.buffer(), claim.offset(), headerEncoder).kind(kind)
                .topic(book.instrument).sequence(book.sequence).id(number).price(price)
                .amount(amount).time(cluster.time());
            claim.commit();
        }
    }

    /** Without a session, claims room for market data. Only the leader sends. */
    private boolean claim(final ClientSession session, final int length) {
        while (cluster.role() == Cluster.Role.LEADER) {
            final long result = session == null
                ? marketData.tryClaim(length, claim) : session.tryClaim(length, claim);
            if (result != Publication.ADMIN_ACTION && result != Publication.BACK_PRESSURED) {
                return result > 0;
            }
            cluster.idleStrategy().idle();
        }
        return false;
    }
}
