import io.aeron.Aeron;
import io.aeron.Subscription;
import io.aeron.archive.client.RecordingEventsAdapter;
import io.aeron.archive.client.RecordingEventsListener;
import io.aeron.driver.MediaDriver;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.SleepingMillisIdleStrategy;

/** Aeron's reader of recording events, with its own driver. */
final class RecordedStreams {
    private static final IdleStrategy IDLE = new SleepingMillisIdleStrategy(1);
    /** The default stream of recording events. */
    private static final int EVENTS_STREAM = 30;

    private RecordedStreams() {
    }

    /** Prints READY once it is connected to the archive, then the events until a recording stops. */
    static void events(final Peer peer) {
        final boolean[] hasStopped = {false};
        final RecordingEventsListener printer = new RecordingEventsListener() {
            public void onStart(final long recording, final long start, final int session, final int stream,
                final String channel, final String source) {
                System.out.println("EVENT started " + recording + " " + start + " " + stream + " " + channel);
            }

            public void onProgress(final long recording, final long start, final long position) {
                System.out.println("EVENT progress " + recording + " " + start + " " + position);
            }

            public void onStop(final long recording, final long start, final long stop) {
                System.out.println("EVENT stopped " + recording + " " + start + " " + stop);
                hasStopped[0] = true;
            }
        };
        try (MediaDriver driver = MediaDriver.launch(TransportPeer.driverContext(peer));
            Aeron aeron = TransportPeer.connect(peer);
            Subscription subscription = aeron.addSubscription(peer.text("events"), EVENTS_STREAM)) {
            while (!subscription.isConnected()) {
                IDLE.idle();
            }
            System.out.println("READY");
            final RecordingEventsAdapter adapter = new RecordingEventsAdapter(printer, subscription, 10);
            while (!hasStopped[0]) {
                IDLE.idle(adapter.poll());
            }
        }
    }
}
