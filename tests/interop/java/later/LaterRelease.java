import io.aeron.Aeron;
import io.aeron.archive.client.AeronArchive;
import io.aeron.archive.client.PersistentSubscription;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.driver.MediaDriver;
import io.aeron.logbuffer.FragmentHandler;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.SleepingMillisIdleStrategy;

/** Compiles only with Aeron 1.51 or later, and so apart from the other classes. */
final class LaterRelease implements Peer.Later {
    private static final IdleStrategy IDLE = new SleepingMillisIdleStrategy(1);

    public void updateChannel(final AeronArchive archive, final long recording, final String channel) {
        archive.updateChannel(recording, channel);
    }

    public void awaitNewLeader(final AeronCluster.Context context, final long timeoutNs) {
        context.newLeaderTimeoutNs(timeoutNs);
    }

    public void persistent(final Peer peer) {
        final Content content = peer.content();
        final long[] next = {0};
        final FragmentHandler checker =
            (buffer, offset, length, header) -> content.check(next[0]++, buffer, offset, length);
        final int stream = (int) peer.number("stream");
        try (MediaDriver driver = MediaDriver.launch(TransportPeer.driverContext(peer));
            Aeron aeron = TransportPeer.connect(peer);
            PersistentSubscription subscription = PersistentSubscription.create(new PersistentSubscription.Context()
                .aeron(aeron)
                .recordingId(peer.number("recording"))
                .startPosition(PersistentSubscription.FROM_START)
                .liveChannel(peer.text("live"))
                .liveStreamId(stream)
                .replayChannel(peer.text("response"))
                .replayStreamId(stream + 1)
                .aeronArchiveContext(new AeronArchive.Context()
                    .controlRequestChannel(peer.text("control"))
                    .controlResponseChannel(peer.text("response"))))) {
            boolean wasLive = false;
            while (next[0] < peer.number("count")) {
                IDLE.idle(subscription.poll(checker, 64));
                if (subscription.hasFailed()) {
                    throw new IllegalStateException(subscription.failureReason());
                }
                if (!wasLive && subscription.isLive()) {
                    wasLive = true;
                    System.out.println("LIVE after " + next[0]);
                }
            }
        }
    }
}
