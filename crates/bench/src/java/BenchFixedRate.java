import io.aeron.cluster.client.AeronCluster;
import java.io.IOException;
import java.util.Arrays;

/**
 * Aeron's client that sends at a fixed rate. A message that cannot be sent when it is due is sent
 * as soon as possible. Its latency still begins when it was due. Coracle's client in this role
 * works in the same way: see {@code fixed_rate.rs}.
 */
final class BenchFixedRate extends BenchCluster.Session {
    private static final long SECOND_NS = 1_000_000_000L;
    /** If no echo arrives for this long, the messages in flight count as lost. */
    private static final long ECHO_TIMEOUT_NS = 10 * SECOND_NS;

    private final long rate;
    /** Maximum number of messages in flight. */
    private final long window;
    private final Latencies latencies = new Latencies();
    private long inFlight;
    /** Time of the first echo in this pass, used for all echoes of the pass; 0 before it. */
    private long receivedAt;
    private long nextKeepAlive = System.nanoTime();

    private BenchFixedRate(final Bench bench) {
        super(bench, false);
        rate = bench.number("rate");
        window = bench.number("window");
    }

    @Override
    void onEcho(final long due) {
        if (receivedAt == 0) {
            receivedAt = System.nanoTime();
        }
        latencies.record(receivedAt - due);
        inFlight--;
    }

    /**
     * Sends the messages that are due within a span, and waits for their echoes. Stops sending
     * after twice the span. Returns the time until the last echo, and at least the span.
     */
    private long run(final long span) {
        latencies.clear();
        final long start = System.nanoTime();
        long lastEcho = start;
        long sent = 0;
        long due = start;
        while (true) {
            final long now = System.nanoTime();
            final boolean isSending = due - start < span && now - start < 2 * span;
            if (!isSending && inFlight == 0) {
                return Math.max(span, lastEcho - start);
            }
            keepAlive(now);
            receivedAt = 0;
            int done = step() + poll();
            if (receivedAt != 0 || inFlight == 0) {
                lastEcho = now;
            } else if (now - lastEcho > ECHO_TIMEOUT_NS) {
                throw new IllegalStateException(
                    "no more echoes arrive: " + inFlight + " messages are lost");
            }
            if (isSending) {
                final long at = System.nanoTime();
                while (due - start < span && due - at <= 0 && inFlight < window && send(due)) {
                    sent++;
                    due = start + offset(sent);
                    inFlight++;
                    done++;
                }
            }
            if (done == 0) {
                idle.idle();
            }
        }
    }

    /** The time from the start until the message with this number is due. */
    private long offset(final long number) {
        return number / rate * SECOND_NS + number % rate * SECOND_NS / rate;
    }

    /** Keeps sessions open that rarely send, which Coracle's client does by itself. */
    private void keepAlive(final long now) {
        if (now - nextKeepAlive >= 0) {
            nextKeepAlive = now + SECOND_NS;
            for (final AeronCluster cluster : clusters) {
                cluster.sendKeepAlive();
            }
        }
    }

    static void loadAtRate(final Bench bench) throws IOException {
        final BenchFixedRate client = new BenchFixedRate(bench);
        client.open();
        bench.warmUp(span -> {
            client.run(span);
            return client.latencies.total;
        });
        Bench.printMeasuring();
        final long duration = client.run(bench.nanos("measure-ms"));
        client.latencies.write(bench.text("out"));
        final long messages = client.latencies.total;
        Bench.printResult(messages, messages * client.message.capacity(), duration);
    }

    /**
     * Counts latencies in nanoseconds with three significant digits. Each power of two has 1024
     * buckets of equal width, as in an HdrHistogram.
     */
    static final class Latencies {
        private static final int SUB_BUCKETS = 1024;
        private final long[] counts = new long[54 * SUB_BUCKETS];
        long total;

        void clear() {
            Arrays.fill(counts, 0);
            total = 0;
        }

        void record(final long latency) {
            final int shift = Math.max(0, 53 - Long.numberOfLeadingZeros(latency));
            counts[shift * SUB_BUCKETS + (int) (latency >>> shift)]++;
            total++;
        }

        /** Writes the lowest latency and the count of each bucket that is not empty. */
        void write(final String path) throws IOException {
            final long[] pairs = new long[2 * counts.length];
            int length = 0;
            for (int i = 0; i < counts.length; i++) {
                if (counts[i] > 0) {
                    final int shift = Math.max(0, i / SUB_BUCKETS - 1);
                    pairs[length++] = (long) (i - shift * SUB_BUCKETS) << shift;
                    pairs[length++] = counts[i];
                }
            }
            Bench.write(path, pairs, length);
        }
    }
}
