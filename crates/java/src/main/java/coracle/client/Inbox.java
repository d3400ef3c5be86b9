package coracle.client;

import java.nio.ByteBuffer;

/** What has arrived for {@link Connection#poll}. */
final class Inbox extends Batch<Listener> {
    private final long connection;
    /** The last report that a listener has handled, and the last one that was acknowledged. */
    private volatile long handled;
    private long acknowledged;

    Inbox(long connection) {
        super(Native.reportCursor(connection));
        this.connection = connection;
    }

    @Override
    byte[] fetch(byte[] array, long timeoutNanos) {
        return Native.receive(connection, array, timeoutNanos);
    }

    @Override
    void deliver(Kind kind, Listener listener) {
        long number = number(0);
        switch (kind) {
            case ANSWER -> onAnswer(number, payload(), listener);
            case MESSAGE -> listener.onMessage(number, payload());
            case REPORT -> listener.onReport(number, payload());
            case REPORTS_LOST -> listener.onReportsLost(number(1), number);
            case NEW_LEADER -> listener.onNewLeader((int) number);
            case NEW_SESSION -> listener.onNewSession(number);
            case DROPPED -> listener.onDropped(number);
            case UNANSWERED -> listener.onFailure(number, new CoracleException.Forgotten(
                "the service has forgotten this client: the message may have been executed"));
            case ANSWER_TOO_LONG -> listener.onFailure(number, new CoracleException.AnswerTooLong(
                "the message was executed, but its answer of " + number(1)
                    + " bytes exceeds the limit of " + number(2)));
            default -> throw new IllegalStateException(kind + " in an inbox");
        }
        if (kind == Kind.REPORT || kind == Kind.REPORTS_LOST) {
            handled = number;
        }
    }

    private static void onAnswer(long number, ByteBuffer answer, Listener listener) {
        CoracleException refusal = Connection.refusal(
            answer.array(), answer.position(), answer.remaining());
        if (refusal == null) {
            listener.onAnswer(number, answer);
        } else {
            listener.onFailure(number, refusal);
        }
    }

    void acknowledgeHandled() {
        long number = handled;
        if (number > acknowledged) {
            acknowledged = number;
            try {
                Native.acknowledge(connection, number, true);
            } catch (CoracleException ended) {
                // The next poll throws the same, and the next client gets these reports again.
            }
        }
    }
}
