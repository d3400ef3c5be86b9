package coracle.client;

import java.util.concurrent.CompletableFuture;

/** Why a call has no answer of the service. The native library finds the subclasses by name. */
@SuppressWarnings("serial") // No release has to read the exceptions of another.
public abstract sealed class CoracleException extends RuntimeException {
    CoracleException(String text) {
        super(text);
    }

    /** The connection keeps sending the message. A new request would be executed too. */
    public static final class AnswerTimeout extends CoracleException {
        private transient CompletableFuture<byte[]> pending;

        AnswerTimeout(String text) {
            super(text);
        }

        AnswerTimeout with(CompletableFuture<byte[]> answer) {
            pending = answer;
            return this;
        }

        /** After a request: the future answer of the same execution. After a close: null. */
        public CompletableFuture<byte[]> pending() {
            return pending;
        }
    }

    /** The connection cannot continue, or the library has a bug. */
    public static final class Failed extends CoracleException {
        Failed(String text) {
            super(text);
        }
    }

    /** The members, an option, a key or a place is invalid. Nothing was sent. */
    public static final class InvalidArgument extends CoracleException {
        InvalidArgument(String text) {
            super(text);
        }
    }

    /** No session was opened within {@code connect_timeout}. */
    public static final class ConnectTimeout extends CoracleException {
        ConnectTimeout(String text) {
            super(text);
        }
    }

    /** The secret is missing or wrong. */
    public static final class Rejected extends CoracleException {
        Rejected(String text) {
            super(text);
        }
    }

    /** The service does not use numbered messages: connect with {@code numbered=false}. */
    public static final class ServiceNotNumbered extends CoracleException {
        ServiceNotNumbered(String text) {
            super(text);
        }
    }

    /** Coracle has answered in place of the service, with the text of this exception. */
    public static final class Refused extends CoracleException {
        Refused(String text) {
            super(text);
        }
    }

    /** The message was not sent. */
    public static final class MessageTooLong extends CoracleException {
        MessageTooLong(String text) {
            super(text);
        }
    }

    /** The message was executed, but its answer is too long to be sent. */
    public static final class AnswerTooLong extends CoracleException {
        AnswerTooLong(String text) {
            super(text);
        }
    }

    /** The message was not sent, so it is safe to send it again. */
    public static final class SendTimeout extends CoracleException {
        SendTimeout(String text) {
            super(text);
        }
    }

    /** The service has forgotten the client: the message may or may not have been executed. */
    public static final class Forgotten extends CoracleException {
        Forgotten(String text) {
            super(text);
        }
    }

    /** The service has ended this connection, because the client was silent. Connect again. */
    public static final class Disconnected extends CoracleException {
        Disconnected(String text) {
            super(text);
        }
    }

    /** The service has refused this query. */
    public static final class QueryRefused extends CoracleException {
        QueryRefused(String text) {
            super(text);
        }
    }

    /** No member's service answers queries of this kind. */
    public static final class QueriesUnsupported extends CoracleException {
        QueriesUnsupported(String text) {
            super(text);
        }
    }

    /** No member has answered in time. It is safe to repeat the query. */
    public static final class QueryTimeout extends CoracleException {
        QueryTimeout(String text) {
            super(text);
        }
    }

    /** No member has this copy of tables any more. Discard its rows, and begin a new one. */
    public static final class CopyLost extends CoracleException {
        CopyLost(String text) {
            super(text);
        }
    }

    /** The next events of the feed are no longer kept. */
    public static final class TooLate extends CoracleException {
        TooLate(String text) {
            super(text);
        }
    }

    /** The cluster was restored, or is another one: it never had that event or report. */
    public static final class OtherHistory extends CoracleException {
        OtherHistory(String text) {
            super(text);
        }
    }

    /** The connection or the subscription was closed. */
    public static final class Closed extends CoracleException {
        Closed(String text) {
            super(text);
        }
    }
}
