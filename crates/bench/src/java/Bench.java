import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.HashMap;
import java.util.Map;
import java.util.function.LongUnaryOperator;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.BusySpinIdleStrategy;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * Runs Aeron in the benchmarks of {@code coracle bench}. The first argument is the role of the
 * process, the others are options as name=value. Options whose names begin with "aeron." become
 * system properties. A role that serves others prints READY. A role that measures prints MEASURING
 * when it begins, and MEASURED with the result. All roles end when standard input ends.
 */
public final class Bench {
    private static final long WARM_UP_STEP_NS = 500_000_000;

    private final Map<String, String> options = new HashMap<>();

    private Bench(final String[] arguments) {
        for (int i = 1; i < arguments.length; i++) {
            final int equals = arguments[i].indexOf('=');
            final String name = arguments[i].substring(0, equals);
            final String value = arguments[i].substring(equals + 1);
            options.put(name, value);
            if (name.startsWith("aeron.")) {
                System.setProperty(name, value);
            }
        }
    }

    String text(final String name) {
        final String value = options.get(name);
        if (value == null) {
            throw new IllegalArgumentException("missing option: " + name);
        }
        return value;
    }

    long number(final String name) {
        return Long.parseLong(text(name));
    }

    long nanos(final String name) {
        return Long.parseLong(text(name)) * 1_000_000;
    }

    IdleStrategy idle() {
        final String name = text("idle");
        return switch (name) {
            case "spin" -> new BusySpinIdleStrategy();
            case "yield" -> new YieldingIdleStrategy();
            case "backoff" -> new BackoffIdleStrategy(10, 20, 1_000, 1_000_000);
            default -> throw new IllegalArgumentException("idle=" + name);
        };
    }

    /**
     * Repeats a step until the parent process ends the warm-up, or until its limit. The step works
     * for about the nanoseconds that it is given, and returns the number of its messages.
     */
    void warmUp(final LongUnaryOperator step) {
        final Path warmFile = Path.of(text("warm"));
        long start = System.nanoTime();
        final long limit = start + nanos("warm-up-ms");
        while (start - limit < 0 && !Files.exists(warmFile)) {
            final long messages = step.applyAsLong(WARM_UP_STEP_NS);
            final long end = System.nanoTime();
            System.out.println("WARMING " + messages + " " + (end - start));
            System.out.flush();
            start = end;
        }
    }

    static void printMeasuring() {
        System.out.println("MEASURING");
        System.out.flush();
    }

    static void printResult(final long messages, final long bytes, final long nanos) {
        System.out.println("MEASURED " + messages + " " + bytes + " " + nanos);
        System.out.flush();
    }

    static void write(final String path, final long[] values, final int count) throws IOException {
        try (FileChannel file = FileChannel.open(
            Path.of(path), StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            final ByteBuffer buffer = ByteBuffer.allocate(1 << 16).order(ByteOrder.LITTLE_ENDIAN);
            for (int i = 0; i < count; i++) {
                buffer.putLong(values[i]);
                if (!buffer.hasRemaining() || i == count - 1) {
                    buffer.flip();
                    while (buffer.hasRemaining()) {
                        file.write(buffer);
                    }
                    buffer.clear();
                }
            }
        }
    }

    static void serve() throws InterruptedException {
        System.out.println("READY");
        System.out.flush();
        while (true) {
            Thread.sleep(1_000);
        }
    }

    private static void exitWhenInputEnds() {
        final Thread thread = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {
                    Thread.onSpinWait();
                }
            } catch (final IOException ignored) {
                // An error of the input counts as its end.
            }
            Runtime.getRuntime().halt(0);
        });
        thread.setDaemon(true);
        thread.start();
    }

    public static void main(final String[] arguments) {
        exitWhenInputEnds();
        try {
            final Bench bench = new Bench(arguments);
            switch (arguments[0]) {
                case "driver" -> BenchTransport.driver(bench);
                case "publish" -> BenchTransport.publish(bench);
                case "subscribe" -> BenchTransport.subscribe(bench);
                case "ping" -> BenchTransport.ping(bench);
                case "pong" -> BenchTransport.pong(bench);
                case "archive" -> BenchArchive.archive(bench);
                case "record" -> BenchArchive.record(bench);
                case "replay" -> BenchArchive.replay(bench);
                case "member" -> BenchCluster.member(bench, new BenchCluster.Echo());
                case "exchange" ->
                    BenchCluster.member(bench, new ExchangeService(bench.text("market-data")));
                case "trader" -> BenchExchange.trader(bench);
                case "load" -> BenchCluster.load(bench);
                case "load-at-rate" -> BenchFixedRate.loadAtRate(bench);
                case "first-echo" -> BenchCluster.firstEcho(bench);
                case "outage" -> BenchCluster.outage(bench);
                case "restartable-member" -> BenchRollingRestart.restartableMember(bench);
                case "count-echoes" -> BenchRollingRestart.countEchoes(bench);
                default -> throw new IllegalArgumentException("unknown role " + arguments[0]);
            }
            Runtime.getRuntime().halt(0);
        } catch (final Throwable failure) {
            failure.printStackTrace(System.err);
            System.out.println("FAIL: " + failure);
            System.out.flush();
            Runtime.getRuntime().halt(1);
        }
    }
}
