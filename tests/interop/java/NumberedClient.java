import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.exceptions.TimeoutException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import org.agrona.CloseHelper;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;

/**
 * Has each message executed exactly once by a service that uses {@code Deduplication}. It has one
 * message in flight, and is for one thread. crates/wire/src/numbered.rs describes the headers.
 */
public final class NumberedClient implements AutoCloseable {
    /** Start values of the mark, a checksum that identifies each kind of header. */
    private static final long REQUEST = 0xd1c75a3e90b4f286L;
    private static final long ANSWER = 0x8e5b23f9c6d0741aL;
    private static final long OPEN = 0xa94f06e83d72bc15L;
    private static final long OPENED = 0xf3186cb75ea209d4L;

    private static final int HEADER_LENGTH = 40;
    private static final int OPENED_LENGTH = 56;
    private static final int STATUS_EXECUTED = 0;
    private static final long RESEND_AFTER_NS = TimeUnit.SECONDS.toNanos(1);
    private static final long TIMEOUT_NS = TimeUnit.SECONDS.toNanos(60);

    private final AeronCluster.Context template;
    private final IdleStrategy idle = new BackoffIdleStrategy();
    /** The name by which the service knows this client. */
    private final long name = new SecureRandom().nextLong();
    private AeronCluster session;
    /** 0 until the service has opened an epoch. */
    private long epoch;
    private long nextNumber;
    private boolean hasFailed;
    private Predicate<ByteBuffer> isAwaited;
    private ByteBuffer reply;

    /** Each session gets a copy of {@code template}, with this client's egress listener. */
    public NumberedClient(final AeronCluster.Context template) {
        this.template = template;
    }

    /**
     * Returns the service's answer. After an exception the message may or may not have been
     * executed, and the caller needs a new client.
     */
    public byte[] request(final byte[] payload) {
        if (hasFailed) {
            throw new IllegalStateException("an earlier request has failed: create a new client");
        }
        // Stays set after an exception, so that no second message gets the same number.
        hasFailed = true;
        if (epoch == 0) {
            openEpoch();
        }
        final long number = nextNumber++;
        final long acknowledged = number - 1;
        final long mark = mark(REQUEST, name, number, acknowledged, epoch);
        final ByteBuffer answer = sendUntilAnswered(
            encode(payload, mark, name, number, acknowledged, epoch),
            message -> isForThisClient(message, ANSWER, HEADER_LENGTH) &&
                (message.getLong(16) == number || message.getInt(24) != STATUS_EXECUTED));
        if (answer.getInt(24) != STATUS_EXECUTED) {
            throw new IllegalStateException("the service has forgotten this client");
        }
        hasFailed = false;
        final byte[] bytes = new byte[answer.capacity() - HEADER_LENGTH];
        answer.get(HEADER_LENGTH, bytes);
        return bytes;
    }

    /** If an answer is lost, the repeated request is refused, and the refusal names the epoch. */
    private void openEpoch() {
        long last = 0;
        while (epoch == 0) {
            final long current = last;
            final long mark = mark(OPEN, name, current);
            final ByteBuffer opened = sendUntilAnswered(
                encode(new byte[0], name, Long.MAX_VALUE, Long.MAX_VALUE - 1, mark, current),
                message -> isForThisClient(message, OPENED, OPENED_LENGTH) &&
                    message.getLong(16) == current);
            last = opened.getLong(24);
            nextNumber = opened.getLong(32);
            epoch = nextNumber > 0 ? last : 0;
        }
    }

    /** Sends the message once per second, in new sessions if necessary, until the reply arrives. */
    private ByteBuffer sendUntilAnswered(final byte[] message, final Predicate<ByteBuffer> isReply) {
        final long started = System.nanoTime();
        long sendAt = started;
        isAwaited = isReply;
        reply = null;
        while (reply == null) {
            final long now = System.nanoTime();
            if (now - started > TIMEOUT_NS) {
                throw new TimeoutException("no answer: is there a leader, and Deduplication?");
            }
            if (session == null || session.isClosed()) {
                connect();
                continue;
            }
            if (now - sendAt >= 0 && session.offer(new UnsafeBuffer(message), 0, message.length) > 0) {
                sendAt = now + RESEND_AFTER_NS;
            }
            idle.idle(session.pollEgress());
        }
        return reply;
    }

    private void connect() {
        try {
            session = AeronCluster.connect(template.clone().egressListener(
                (sessionId, timestamp, buffer, offset, length, header) -> {
                    final byte[] bytes = new byte[length];
                    buffer.getBytes(offset, bytes);
                    final ByteBuffer message = ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
                    if (reply == null && isAwaited.test(message)) {
                        reply = message;
                    }
                }));
        } catch (final TimeoutException noLeader) {
            session = null;
        }
    }

    /** Whether the message begins with a header of this kind and length, for this client. */
    private boolean isForThisClient(final ByteBuffer message, final long kind, final int length) {
        if (message.capacity() < length) {
            return false;
        }
        final long[] words = new long[length / Long.BYTES - 1];
        message.asLongBuffer().get(1, words);
        return message.getLong(0) == mark(kind, words) && words[0] == name;
    }

    private static long mark(final long kind, final long... words) {
        long mark = kind;
        for (final long word : words) {
            mark = (mark ^ word) * 0x9e3779b97f4a7c15L;
            mark ^= mark >>> 32;
        }
        return mark;
    }

    private static byte[] encode(final byte[] payload, final long... header) {
        final ByteBuffer bytes = ByteBuffer.allocate(HEADER_LENGTH + payload.length);
        bytes.order(ByteOrder.LITTLE_ENDIAN).asLongBuffer().put(header);
        return bytes.put(HEADER_LENGTH, payload).array();
    }

    @Override
    public void close() {
        CloseHelper.close(session);
    }

    /**
     * Sends each line of standard input, and prints the answer. Arguments: the ingress endpoints,
     * and an address of this host that the members can reach.
     */
    public static void main(final String[] arguments) throws IOException {
        final BufferedReader input =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (MediaDriver driver = MediaDriver.launchEmbedded(new MediaDriver.Context()
                 .threadingMode(ThreadingMode.SHARED)
                 .dirDeleteOnShutdown(true));
             NumberedClient client = new NumberedClient(new AeronCluster.Context()
                 .aeronDirectoryName(driver.aeronDirectoryName())
                 .ingressChannel("aeron:udp")
                 .ingressEndpoints(arguments[0])
                 .egressChannel("aeron:udp?endpoint=" + arguments[1] + ":0"))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                final byte[] answer = client.request(line.getBytes(StandardCharsets.UTF_8));
                System.out.println(new String(answer, StandardCharsets.UTF_8));
            }
        }
    }
}
