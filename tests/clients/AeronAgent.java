import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;

/** Aeron's client with an embedded driver, as an agent that takes only the lines of measure.py. */
final class AeronAgent {
    private static final int IN_FLIGHT = 2_000;

    private final UnsafeBuffer command = new UnsafeBuffer(new byte[] {1, 0, 0, 0});
    private final IdleStrategy idle = new BackoffIdleStrategy();
    private MediaDriver driver;
    private AeronCluster cluster;
    private long answers;

    public static void main(String[] arguments) {
        AeronAgent agent = new AeronAgent();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        input.lines().forEach(line -> System.out.println(agent.run(line.split(" "))));
    }

    private Object run(String[] words) {
        switch (words[0]) {
            case "connect" -> connect(words[1].split(","));
            case "pipeline" -> pipeline(Long.parseLong(words[1]));
            case "round-trips" -> {
                long[] times = new long[Integer.parseInt(words[1])];
                Arrays.setAll(times, index -> pipeline(1));
                Arrays.sort(times);
                return times[times.length / 2];
            }
            case "close" -> {
                cluster.close();
                driver.close();
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "ok";
    }

    private void connect(String[] members) {
        Arrays.setAll(members, id -> id + "=" + members[id]);
        driver = MediaDriver.launchEmbedded(new MediaDriver.Context()
            .threadingMode(ThreadingMode.SHARED)
            .dirDeleteOnShutdown(true));
        cluster = AeronCluster.connect(new AeronCluster.Context()
            .aeronDirectoryName(driver.aeronDirectoryName())
            .ingressChannel("aeron:udp")
            .ingressEndpoints(String.join(",", members))
            .egressChannel("aeron:udp?endpoint=127.0.0.1:0")
            .egressListener((session, time, buffer, offset, length, header) -> answers++));
    }

    /** Returns the nanoseconds that it has taken. */
    private long pipeline(long count) {
        long began = System.nanoTime();
        answers = 0;
        for (long sent = 0; answers < count; idle.idle(cluster.pollEgress())) {
            while (sent < Math.min(count, answers + IN_FLIGHT)
                && cluster.offer(command, 0, command.capacity()) > 0) {
                sent++;
            }
        }
        return System.nanoTime() - began;
    }
}
