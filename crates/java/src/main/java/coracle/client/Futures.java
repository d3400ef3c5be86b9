package coracle.client;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongConsumer;

/** The futures of a connection, and the thread that completes them. */
final class Futures {
    /** How long a close waits for actions that depend on the last answers. */
    private static final long END_MILLIS = 5_000;

    private final long connection;
    private final AtomicLong lastId = new AtomicLong();
    private final Map<Long, Answer> waiting = new ConcurrentHashMap<>();
    private final Thread thread = new Thread(this::run, "coracle-futures");

    Futures(long connection) {
        this.connection = connection;
        thread.setDaemon(true);
        thread.start();
    }

    long nextId() {
        return lastId.incrementAndGet();
    }

    /** Passes a new id to {@code begin}, which starts an operation under it. */
    CompletableFuture<byte[]> start(LongConsumer begin) {
        long id = nextId();
        begin.accept(id);
        return watch(id);
    }

    CompletableFuture<byte[]> watch(long id) {
        Answer answer = new Answer(id);
        waiting.put(id, answer);
        try {
            Native.watch(connection, id);
        } catch (CoracleException cause) {
            answer.completeExceptionally(cause);
        }
        return answer;
    }

    /** Follows {@link Native#close}. */
    void awaitEnd() {
        try {
            if (Thread.currentThread() != thread) {
                thread.join(END_MILLIS);
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
    }

    private void run() {
        for (long id = Native.nextDone(connection); id != 0; id = Native.nextDone(connection)) {
            Answer answer = waiting.remove(id);
            if (answer == null) {
                continue;
            }
            try {
                answer.complete(Connection.unlessRefused(Native.result(connection, id)));
            } catch (CoracleException cause) {
                answer.completeExceptionally(cause);
            }
        }
        // In this order, so that a new future either is in the list or finds the handle released.
        Native.release(connection);
        for (Answer answer : List.copyOf(waiting.values())) {
            answer.completeExceptionally(new CoracleException.Closed("the connection is closed"));
        }
    }

    /** Gives up its operation when it is cancelled or times out, so that none stays for ever. */
    private final class Answer extends CompletableFuture<byte[]> {
        private final long id;

        Answer(long id) {
            this.id = id;
        }

        @Override
        public boolean completeExceptionally(Throwable cause) {
            forget();
            return super.completeExceptionally(cause);
        }

        @Override
        public boolean cancel(boolean mayInterrupt) {
            forget();
            return super.cancel(mayInterrupt);
        }

        private void forget() {
            if (waiting.remove(id) != null) {
                Native.forget(connection, id);
            }
        }
    }
}
