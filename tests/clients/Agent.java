package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.management.ThreadMXBean;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;

/** The agent in Java. agents.py describes the lines that it takes. */
final class Agent implements Listener {
    private static final Duration PATIENCE = Duration.ofSeconds(60);
    private static final int IN_FLIGHT = 2_000;
    private static final byte[] SMALL = bytes("{\"amount\":1}");

    private final Queue<String> events = new ArrayDeque<>();
    private Connection cluster;
    private Subscription subscription;
    private CompletableFuture<byte[]> pending;
    private long answers;
    private long reports;
    private long seen;

    public static void main(String[] arguments) {
        Agent agent = new Agent();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        input.lines().forEach(line -> System.out.println(agent.attempt(line)));
    }

    private String attempt(String line) {
        try {
            return String.valueOf(run(line.split(" ")));
        } catch (CoracleException.AnswerTimeout timeout) {
            pending = timeout.pending();
            return "AnswerTimeout";
        } catch (CoracleException error) {
            return error.getClass().getSimpleName();
        } catch (CompletionException error) {
            return error.getCause().getClass().getSimpleName();
        }
    }

    private Object run(String[] words) {
        return switch (words[0]) {
            case "connect" -> connect(words[1], Arrays.copyOfRange(words, 2, words.length));
            case "add" -> first("-".equals(words[1])
                ? cluster.requestAsync(add(words[2])).join()
                : cluster.requestOnce(bytes(words[1]), add(words[2])));
            case "wait" -> first(pending.join());
            case "count" -> first(cluster.queryAsync(bytes("null")).join());
            case "key-wait" -> cluster.keyWait().toMillis();
            case "report" -> report();
            case "subscribe" -> {
                subscription = cluster.subscribe(words[1], "added");
                events.clear();
                yield "ok";
            }
            case "event" -> event();
            case "copy" -> {
                List<String> rows = new ArrayList<>();
                String place = cluster.copy(rows::add, words[1]);
                yield rows.size() + " " + place;
            }
            case "flood" -> flood(Long.parseLong(words[1]));
            case "abort-calls" -> abortCalls();
            case "pipeline" -> pipeline(Long.parseLong(words[1]));
            case "round-trips" -> roundTrips(Integer.parseInt(words[1]));
            case "misuse" -> misuse();
            case "panic" -> {
                panic();
                yield "ok";
            }
            case "close" -> {
                cluster.close();
                yield "ok";
            }
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    private String connect(String members, String[] options) {
        if (cluster != null) {
            cluster.abort();
        }
        cluster = Connection.connect(members, options);
        return "ok";
    }

    /** Throws at the second report of a poll, which therefore has to come again. */
    private String report() {
        List<String> taken = new ArrayList<>();
        Listener listener = new Listener() {
            @Override
            public void onAnswer(long number, ByteBuffer payload) {
                throw new AssertionError("nothing was offered");
            }

            @Override
            public void onReport(long number, ByteBuffer payload) {
                if (!taken.isEmpty()) {
                    throw new IllegalStateException();
                }
                taken.add(first(payload) + " " + cluster.reportCursor());
            }
        };
        while (taken.isEmpty()) {
            try {
                check(cluster.poll(listener, PATIENCE) > 0);
            } catch (IllegalStateException second) {
                check(taken.get(0).endsWith(cluster.reportCursor()));
            }
        }
        return taken.get(0);
    }

    private String event() {
        if (events.isEmpty()) {
            subscription.poll(it -> {
                events.add(first(it.payload()) + " " + it.topic() + " " + subscription.place());
            }, PATIENCE);
        }
        return events.remove();
    }

    @Override
    public void onAnswer(long number, ByteBuffer payload) {
        check(first(payload) == ++answers && number == answers);
    }

    @Override
    public void onReport(long number, ByteBuffer payload) {
        check(first(payload) == ++reports);
    }

    private String flood(long count) {
        try (Subscription added = cluster.subscribe("newest", "added")) {
            for (long sent = 0; Math.min(answers, reports) < count;) {
                while (sent < Math.min(count, Math.min(answers, reports) + IN_FLIGHT)) {
                    ByteBuffer key = ByteBuffer.wrap(bytes(Long.toString(sent + 1)));
                    byte[] command = add(sent + 1);
                    if (cluster.offerOnce(key, ByteBuffer.wrap(command), 0, command.length) == 0) {
                        break;
                    }
                    sent++;
                }
                check(cluster.poll(this, PATIENCE) > 0);
                while (seen < answers) {
                    check(added.poll(it -> check(first(it.payload()) == ++seen), PATIENCE) > 0);
                }
            }
        }
        return answers + " " + reports + " " + seen;
    }

    private String abortCalls() {
        List<CompletableFuture<String>> calls = new ArrayList<>();
        for (String line : List.of("add - 1", "count", "report", "event")) {
            calls.add(CompletableFuture.supplyAsync(
                () -> attempt(line), task -> new Thread(task).start()));
        }
        CompletableFuture.runAsync(
            cluster::abort, CompletableFuture.delayedExecutor(500, TimeUnit.MILLISECONDS)).join();
        return calls.stream().map(CompletableFuture::join).collect(Collectors.joining(" "));
    }

    private long pipeline(long count) {
        ThreadMXBean threads = (ThreadMXBean) ManagementFactory.getThreadMXBean();
        ByteBuffer command = ByteBuffer.allocateDirect(SMALL.length).put(SMALL);
        Listener listener = (number, payload) -> answers++;
        answers = 0;
        long before = threads.getCurrentThreadAllocatedBytes();
        for (long sent = 0; answers < count; cluster.poll(listener, PATIENCE)) {
            while (sent < count && cluster.offer(command, 0, SMALL.length) != 0) {
                sent++;
            }
        }
        return threads.getCurrentThreadAllocatedBytes() - before;
    }

    private long roundTrips(int count) {
        long[] times = new long[count];
        for (int index = 0; index < count; index++) {
            long began = System.nanoTime();
            cluster.request(SMALL);
            times[index] = System.nanoTime() - began;
        }
        Arrays.sort(times);
        return times[count / 2];
    }

    private String misuse() {
        ByteBuffer buffer = ByteBuffer.wrap(SMALL);
        expect(IndexOutOfBoundsException.class, () -> cluster.offer(buffer, 1, SMALL.length));
        expect(IndexOutOfBoundsException.class, () -> cluster.offer(buffer, 0, -1));
        expect(NullPointerException.class, () -> cluster.request(null));
        expect(CoracleException.Refused.class, () -> cluster.request(bytes("{")));
        expect(CoracleException.Refused.class, () -> cluster.query(bytes("{")));
        byte[] huge = new byte[cluster.longestMessage() + 1];
        expect(CoracleException.MessageTooLong.class, () -> cluster.requestAsync(huge));
        expect(CoracleException.InvalidArgument.class, () -> cluster.acknowledge(1));
        expect(CoracleException.InvalidArgument.class, () -> cluster.subscribe("newest", "a\0b"));
        expect(CoracleException.Closed.class, () -> Native.offer(-1, SMALL, -1, 1));
        expect(RuntimeException.class, () -> Native.connect(null, null));

        // A refusal comes once, and a listener cannot poll.
        cluster.offer(buffer, 0, 1);
        cluster.offer(buffer, 0, SMALL.length);
        Listener nested = (number, payload) -> cluster.poll(this, PATIENCE);
        expect(CoracleException.Refused.class, () -> cluster.poll(nested, PATIENCE));
        expect(IllegalStateException.class, () -> cluster.poll(nested, PATIENCE));

        // Closing completes the futures first.
        cluster.requestAsync(SMALL).cancel(true);
        Subscription all = cluster.subscribe("newest");
        check(all.filledCount() == 0);
        List<CompletableFuture<byte[]>> futures = new ArrayList<>();
        for (int index = 0; index < 10_000; index++) {
            futures.add(cluster.requestOnceAsync(bytes("k" + index), SMALL));
        }
        check(cluster.logId() != 0 && cluster.status().startsWith("session"));
        cluster.close();
        long base = first(futures.get(0).getNow(null));
        for (int index = 0; index < futures.size(); index++) {
            check(first(futures.get(index).getNow(null)) == base + index);
        }
        cluster.close();
        expect(CoracleException.Closed.class, () -> cluster.offer(buffer, 0, 1));
        expect(CoracleException.Closed.class, () -> all.poll(it -> check(false), PATIENCE));
        return "ok";
    }

    /** Only a debug build of the library has this. */
    private static native void panic();

    private static void expect(Class<? extends RuntimeException> type, Runnable call) {
        try {
            call.run();
        } catch (RuntimeException error) {
            if (type.isInstance(error)) {
                return;
            }
            throw new AssertionError("expected " + type, error);
        }
        throw new AssertionError("expected " + type);
    }

    private static void check(boolean condition) {
        if (!condition) {
            throw new AssertionError();
        }
    }

    private static byte[] add(Object amount) {
        return bytes("{\"amount\":" + amount + ",\"recipient\":1}");
    }

    private static byte[] bytes(String text) {
        return text.getBytes(UTF_8);
    }

    private static long first(byte[] json) {
        return first(ByteBuffer.wrap(json));
    }

    /** The first field of each message is the one that counts. */
    private static long first(ByteBuffer json) {
        return Long.parseLong(UTF_8.decode(json).toString().split("[:,}]")[1]);
    }
}
