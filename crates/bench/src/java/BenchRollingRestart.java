import io.aeron.cluster.ElectionState;
import io.aeron.cluster.client.AeronCluster;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import org.agrona.CloseHelper;

/** Aeron's members and Aeron's client for the rolling restart of {@code coracle bench cluster}. */
final class BenchRollingRestart {
    /** How often to check whether a member's election is complete, or the restarts are over. */
    private static final long CHECK_INTERVAL_NS = 10_000_000;
    /** How long the client continues to send after the last restart, and then waits for echoes. */
    private static final long FINAL_SPAN_NS = 1_000_000_000;
    /** How long a member may take to complete its election. */
    private static final long START_TIMEOUT_NS = 60_000_000_000L;

    private BenchRollingRestart() {
    }

    /** A member that prints SERVING after its election, and shuts down cleanly on SIGTERM. */
    static void restartableMember(final Bench bench) throws InterruptedException {
        final BenchCluster.Member member = BenchCluster.launchMember(bench, new BenchCluster.Echo());
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            CloseHelper.quietCloseAll(member.containers());
            member.node().close();
        }));
        final var state = member.node().consensusModule().context().electionStateCounter();
        final long deadline = System.nanoTime() + START_TIMEOUT_NS;
        while (state.get() != ElectionState.CLOSED.code()) {
            if (System.nanoTime() - deadline >= 0) {
                throw new IllegalStateException("the member did not complete its election");
            }
            Thread.sleep(CHECK_INTERVAL_NS / 1_000_000);
        }
        System.out.println("SERVING");
        Bench.serve();
    }

    /**
     * Sends numbered messages at a fixed rate. Offers a message again only if the session has
     * refused it, and does not make up for the time in which that happens.
     */
    private static final class CountingClient extends BenchCluster.Session {
        final BitSet arrived = new BitSet();
        final long interval;
        boolean isSending = true;
        long nextSend;
        int accepted;
        long duplicates;
        long sessionsLost;
        long lastEchoAt;
        long longestGap;

        CountingClient(final Bench bench) {
            super(bench, true);
            interval = bench.number("interval-us") * 1_000;
        }

        @Override
        void onEcho(final long number) {
            duplicates += arrived.get((int) number) ? 1 : 0;
            arrived.set((int) number);
            final long now = System.nanoTime();
            longestGap = Math.max(longestGap, now - lastEchoAt);
            lastEchoAt = now;
        }

        void run(final long span) {
            final long end = System.nanoTime() + span;
            for (long now = System.nanoTime(); now - end < 0; now = System.nanoTime()) {
                if (clusters[0].isClosed()) {
                    sessionsLost++;
                    clusters[0] = AeronCluster.connect(context.clone());
                    nextSend = System.nanoTime();
                }
                for (; isSending && nextSend - now <= 0; nextSend += interval) {
                    message.putLong(0, accepted, ByteOrder.LITTLE_ENDIAN);
                    if (clusters[0].offer(message, 0, message.capacity()) > 0) {
                        accepted++;
                    } else {
                        nextSend = now;
                    }
                }
                if (clusters[0].pollEgress() == 0) {
                    idle.idle();
                }
            }
        }
    }

    /**
     * Sends until the file of the option "done" exists. Then prints the longest time between two
     * echoes in nanoseconds, and the numbers of lost echoes, duplicate echoes and lost sessions.
     */
    static void countEchoes(final Bench bench) throws InterruptedException {
        final CountingClient client = new CountingClient(bench);
        client.open();
        System.out.println("LEADER " + client.clusters[0].leaderMemberId());
        client.nextSend = System.nanoTime();
        bench.warmUp(span -> {
            final int before = client.accepted;
            client.run(span);
            return client.accepted - before;
        });
        client.longestGap = 0;
        Bench.printMeasuring();
        while (!Files.exists(Path.of(bench.text("done")))) {
            client.run(CHECK_INTERVAL_NS);
        }
        client.run(FINAL_SPAN_NS);
        // A gap that has not ended counts too.
        final long gap = Math.max(client.longestGap, System.nanoTime() - client.lastEchoAt);
        client.isSending = false;
        client.run(FINAL_SPAN_NS);
        final long lost = client.accepted - client.arrived.cardinality();
        System.out.println(
            "COUNTED " + gap + " " + lost + " " + client.duplicates + " " + client.sessionsLost);
        System.out.flush();
        // The parent process still samples the resource usage of this one.
        Thread.sleep(START_TIMEOUT_NS / 1_000_000);
    }
}
