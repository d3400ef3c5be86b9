package coracle.client;

import java.nio.ByteBuffer;

/**
 * Takes what {@link Connection#poll} finds. A payload lies between the position and the limit of
 * its buffer, which has an array, and is valid only during the call.
 */
@FunctionalInterface
public interface Listener {
    /** The answer to the message for which {@link Connection#offer} has returned this number. */
    void onAnswer(long number, ByteBuffer payload);

    /** That message gets no answer of the service. By default {@code poll} throws the cause. */
    default void onFailure(long number, CoracleException cause) {
        throw cause;
    }

    /**
     * The next report for the option {@code recipient}. If this method throws, the report is not
     * acknowledged, and the next poll begins with it.
     */
    default void onReport(long number, ByteBuffer payload) {
        throw new IllegalStateException("report " + number + " has come: override onReport");
    }

    /** The service has discarded so many reports, of which the last had this number. */
    default void onReportsLost(long count, long last) {
        throw new IllegalStateException(count + " reports are lost: override onReportsLost");
    }

    /** Any other message of the service, with the cluster's time. */
    default void onMessage(long timestamp, ByteBuffer payload) {
    }

    /** An election has taken place. Messages without numbers may be lost. */
    default void onNewLeader(int memberId) {
    }

    /** A lost session was replaced. Messages without numbers may be lost. */
    default void onNewSession(long sessionId) {
    }

    /** So many calls of the last three methods are left out, because 16 MiB of them waited. */
    default void onDropped(long count) {
    }
}
