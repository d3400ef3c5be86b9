import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.client.EgressListener;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;

/**
 * Sends messages without numbers, and prints what comes back. Arguments: the ingress endpoints, an
 * address of this host that the members can reach, and the messages.
 */
public final class PlainClient {
    public static void main(final String[] arguments) throws TimeoutException {
        final Queue<String> answers = new ArrayDeque<>();
        final EgressListener listener = (session, timestamp, buffer, offset, length, header) ->
            answers.add(buffer.getStringWithoutLengthUtf8(offset, length));

        try (MediaDriver driver = MediaDriver.launchEmbedded(new MediaDriver.Context()
                 .threadingMode(ThreadingMode.SHARED)
                 .dirDeleteOnShutdown(true));
             AeronCluster cluster = AeronCluster.connect(new AeronCluster.Context()
                 .aeronDirectoryName(driver.aeronDirectoryName())
                 .ingressChannel("aeron:udp")
                 .ingressEndpoints(arguments[0])
                 .egressChannel("aeron:udp?endpoint=" + arguments[1] + ":0")
                 .egressListener(listener))) {
            for (int index = 2; index < arguments.length; index++) {
                sendAndAwait(cluster, arguments[index], answers);
                System.out.println(answers.remove());
            }
        }
    }

    private static void sendAndAwait(
        final AeronCluster cluster, final String text, final Queue<String> answers)
        throws TimeoutException {
        final UnsafeBuffer message = new UnsafeBuffer(text.getBytes(StandardCharsets.UTF_8));
        final IdleStrategy idle = new BackoffIdleStrategy();
        final long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(5);
        boolean isSent = false;
        while (answers.isEmpty()) {
            if (System.nanoTime() - deadline > 0) {
                throw new TimeoutException("no answer to '" + text + "'");
            }
            isSent = isSent || cluster.offer(message, 0, message.capacity()) > 0;
            idle.idle(cluster.pollEgress());
        }
    }
}
