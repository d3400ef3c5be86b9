package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;

/**
 * A connection to a cluster. It follows the leader, replaces lost sessions, and has each message
 * executed exactly once. Any number of threads may use it.
 *
 * <p>Methods throw subclasses of {@link CoracleException}. Those that block do so for at most the
 * option {@code timeout}, and only {@link #poll} ends at an interrupt.
 */
public final class Connection implements AutoCloseable {
    private static final byte[] REFUSAL = "error: ".getBytes(UTF_8);
    private static final ThreadLocal<byte[]> SCRATCH = ThreadLocal.withInitial(() -> new byte[512]);

    private final long handle;
    private final Futures futures;
    private final Inbox inbox;
    private final Set<Subscription> subscriptions = ConcurrentHashMap.newKeySet();

    private Connection(long handle) {
        this.handle = handle;
        futures = new Futures(handle);
        inbox = new Inbox(handle);
    }

    /**
     * Connects to "host1,host2,host3", "host1:9002,..." or "0=host1:9002,...". Each option is a
     * text such as "timeout=5s" or "key_file=client.key".
     */
    public static Connection connect(String members, String... options) {
        return new Connection(
            Native.connect(members.getBytes(UTF_8), Native.list(List.of(options))));
    }

    /** Sends a message, and waits for its answer. */
    public byte[] request(byte[] message) {
        return call(null, message);
    }

    /**
     * The same with an idempotency key of 1 to 255 bytes: if any client with this principal has
     * sent the key before, the answer is the earlier one. So it is safe to repeat after any error.
     */
    public byte[] requestOnce(byte[] key, byte[] message) {
        return call(Objects.requireNonNull(key, "key"), message);
    }

    private byte[] call(byte[] key, byte[] message) {
        Objects.requireNonNull(message, "message");
        long id = futures.nextId();
        try {
            return unlessRefused(Native.request(handle, id, key, message));
        } catch (CoracleException.AnswerTimeout timeout) {
            throw timeout.with(futures.watch(id));
        }
    }

    /**
     * Sends a message, and blocks only while the window is full. If it throws, nothing was sent.
     * One thread completes all futures, so an action that depends on one must not wait for another.
     * A future has no time limit, and cancelling it only discards the answer.
     */
    public CompletableFuture<byte[]> requestAsync(byte[] message) {
        Objects.requireNonNull(message, "message");
        return futures.start(id -> Native.startRequest(handle, id, null, message));
    }

    /** Like {@link #requestAsync}, with a key as in {@link #requestOnce}. */
    public CompletableFuture<byte[]> requestOnceAsync(byte[] key, byte[] message) {
        Objects.requireNonNull(key, "key");
        Objects.requireNonNull(message, "message");
        return futures.start(id -> Native.startRequest(handle, id, key, message));
    }

    /** Reads the service's state without a message in the log. It is safe to repeat a query. */
    public byte[] query(byte[] query) {
        return unlessRefused(Native.query(handle, Objects.requireNonNull(query, "query")));
    }

    /** Like {@link #query}, with a future as in {@link #requestAsync}. */
    public CompletableFuture<byte[]> queryAsync(byte[] query) {
        Objects.requireNonNull(query, "query");
        return futures.start(id -> Native.startQuery(handle, id, query));
    }

    /**
     * Sends some bytes of a buffer, whose position stays. Returns the number under which
     * {@link #poll} passes the answer on, or 0 if there is no room: then poll, and offer again.
     */
    public long offer(ByteBuffer buffer, int offset, int length) {
        return send(null, buffer, offset, length);
    }

    /**
     * Like {@link #offer}, with the remaining bytes of {@code key} as in {@link #requestOnce}. The
     * first key of a connection waits for a query.
     */
    public long offerOnce(ByteBuffer key, ByteBuffer buffer, int offset, int length) {
        return send(Objects.requireNonNull(key, "key"), buffer, offset, length);
    }

    private long send(ByteBuffer key, ByteBuffer buffer, int offset, int length) {
        Objects.checkFromIndexSize(offset, length, buffer.limit());
        int start = key == null ? 0 : key.remaining();
        byte[] bytes = SCRATCH.get();
        if (bytes.length - start < length) {
            bytes = new byte[Math.addExact(start, length)];
            SCRATCH.set(bytes);
        }
        if (key != null) {
            key.get(key.position(), bytes, 0, start);
        }
        buffer.get(offset, bytes, start, length);
        return Native.offer(handle, bytes, key == null ? -1 : start, start + length);
    }

    /**
     * Passes answers to offers, reports and notices to the listener, and returns their number.
     * Waits for the first of them until the timeout. By default, it then acknowledges the reports
     * that the listener has handled. One thread at a time may poll.
     */
    public int poll(Listener listener, Duration timeout) {
        try {
            return inbox.poll(listener, timeout);
        } finally {
            inbox.acknowledgeHandled();
        }
    }

    /** Acknowledges all reports up to this one: for {@code auto_acknowledge=false}. */
    public void acknowledge(long number) {
        Native.acknowledge(handle, number, false);
    }

    /**
     * For the thread that polls: the cursor after the reports that the listener has handled, or is
     * handling. Store it with their effects, and pass it to the option {@code reports_after}.
     */
    public String reportCursor() {
        return inbox.cursor();
    }

    /**
     * Has the events of some topics pushed, or all events if no topic is named. They begin after a
     * place, a number, "oldest" or "newest".
     */
    public Subscription subscribe(String after, String... topics) {
        return open(topics.length == 0 ? null : Native.list(List.of(topics)), after, null);
    }

    /** The same for public topics, from a multicast group such as "239.1.1.1:40456". */
    public Subscription subscribeByMulticast(String group, String after, String... topics) {
        return open(Native.list(List.of(topics)), after, group.getBytes(UTF_8));
    }

    private Subscription open(byte[] topics, String after, byte[] group) {
        long opened = Native.subscribe(handle, topics, after.getBytes(UTF_8), group);
        Subscription subscription = new Subscription(opened, subscriptions::remove);
        subscriptions.add(subscription);
        return subscription;
    }

    /**
     * Passes on all rows of some tables, each as a JSON object with "table", "key" and "value".
     * Returns the place from which to subscribe. "topic:NAME" stands for the rows of a topic.
     */
    public String copy(Consumer<String> onRow, String... tables) {
        long copy = Native.beginCopy(Native.list(List.of(tables)));
        try {
            for (byte[] rows; (rows = Native.nextRows(handle, copy)) != null;) {
                Native.text(rows).lines().forEach(onRow);
            }
            return Native.text(Native.copyPlace(copy));
        } finally {
            Native.endCopy(copy);
        }
    }

    /** After the refusal "error: keys full": how long it takes until there is room for a key. */
    public Duration keyWait() {
        return Duration.ofMillis(Native.keyWaitMillis(handle));
    }

    /** The longest message that can be sent, in bytes. */
    public int longestMessage() {
        return Native.longestMessage(handle);
    }

    /**
     * The id of the cluster's log, or 0. If it differs from that of an earlier session, the history
     * has branched or begun anew, and answered messages may be lost.
     */
    public long logId() {
        return Native.logId(handle);
    }

    /** Describes the session and the leader, or why no leader is connected. */
    public String status() {
        return Native.text(Native.status(handle));
    }

    /** Waits for missing answers. Closes the connection and its subscriptions even if it throws. */
    @Override
    public void close() {
        end(true);
    }

    /** Closes them without waiting for answers. Calls that still wait throw {@code Closed}. */
    public void abort() {
        end(false);
    }

    private void end(boolean waits) {
        try {
            inbox.acknowledgeHandled();
            Native.close(handle, waits);
        } finally {
            subscriptions.forEach(Subscription::close);
            futures.awaitEnd();
        }
    }

    static byte[] unlessRefused(byte[] answer) {
        CoracleException refusal = refusal(answer, 0, answer.length);
        if (refusal != null) {
            throw refusal;
        }
        return answer;
    }

    /** Returns null for an answer of the service. */
    static CoracleException refusal(byte[] bytes, int offset, int length) {
        int end = offset + Math.min(length, REFUSAL.length);
        return Arrays.equals(bytes, offset, end, REFUSAL, 0, REFUSAL.length)
            ? new CoracleException.Refused(new String(bytes, offset, length, UTF_8))
            : null;
    }
}
