import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.logbuffer.FragmentHandler;
import io.aeron.logbuffer.Header;
import org.agrona.DirectBuffer;
import org.agrona.ExpandableArrayBuffer;

/** Counts messages, and answers each one with the count. The snapshot contains the count. */
public final class CounterService implements ClusteredService {
    /** An answer is dropped after this many attempts, so that a slow client cannot stop the service. */
    private static final int ANSWER_ATTEMPTS = 100;

    private final ExpandableArrayBuffer buffer = new ExpandableArrayBuffer();
    private Cluster cluster;
    private long count;

    @Override
    public void onStart(final Cluster cluster, final Image snapshot) {
        this.cluster = cluster;
        final FragmentHandler restore = (bytes, offset, length, header) -> count = bytes.getLong(offset);
        while (snapshot != null && snapshot.poll(restore, 1) == 0) {
            if (snapshot.isClosed() || snapshot.isEndOfStream()) {
                throw new IllegalStateException("the snapshot contains no count");
            }
            cluster.idleStrategy().idle();
        }
    }

    @Override
    public void onSessionMessage(final ClientSession session, final long timestamp,
        final DirectBuffer message, final int offset, final int length, final Header header) {
        count++;
        final int answerLength = buffer.putStringWithoutLengthAscii(0, count + " messages");
        cluster.idleStrategy().reset();
        for (int attempt = 0; session != null && attempt < ANSWER_ATTEMPTS; attempt++) {
            if (session.offer(buffer, 0, answerLength) > 0) {
                return;
            }
            cluster.idleStrategy().idle();
        }
    }

    @Override
    public void onTakeSnapshot(final ExclusivePublication snapshot) {
        buffer.putLong(0, count);
        long result;
        while ((result = snapshot.offer(buffer, 0, Long.BYTES)) < 0) {
            if (result != Publication.BACK_PRESSURED && result != Publication.ADMIN_ACTION) {
                throw new IllegalStateException("snapshot: " + Publication.errorString(result));
            }
            cluster.idleStrategy().idle();
        }
    }

    @Override
    public void onSessionOpen(final ClientSession session, final long timestamp) {
    }

    @Override
    public void onSessionClose(final ClientSession session, final long timestamp, final CloseReason reason) {
    }

    @Override
    public void onTimerEvent(final long correlationId, final long timestamp) {
    }

    @Override
    public void onRoleChange(final Cluster.Role role) {
    }

    @Override
    public void onTerminate(final Cluster cluster) {
    }
}
