package coracle.client;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.function.Consumer;

/** Has each event of its topics once and in order, whichever members fail. */
public final class Subscription implements AutoCloseable {
    private final long handle;
    private final Consumer<Subscription> onClose;
    private final Event event = new Event();
    private final Batch<Consumer<Event>> batch;

    Subscription(long handle, Consumer<Subscription> onClose) {
        this.handle = handle;
        this.onClose = onClose;
        batch = new Batch<>(Native.place(handle)) {
            @Override
            byte[] fetch(byte[] array, long timeoutNanos) {
                return Native.nextEvents(handle, array, timeoutNanos);
            }

            @Override
            void deliver(Kind kind, Consumer<Event> listener) {
                if (kind == Kind.EVENT) {
                    listener.accept(event);
                }
            }
        };
    }

    /**
     * Passes the next events to the listener, and returns their number. Waits for the first of them
     * until the timeout or an interrupt. If the listener throws, the next poll begins with the same
     * event. One thread at a time may poll.
     */
    public int poll(Consumer<Event> listener, Duration timeout) {
        return batch.poll(listener, timeout);
    }

    /**
     * For the thread that polls: the cursor after the events that the listener has handled, or is
     * handling. It also moves past those of other topics, so store it now and then.
     */
    public String place() {
        return batch.cursor();
    }

    /** For the thread that polls: how many events multicast has missed, and the feed has filled. */
    public long filledCount() {
        return Native.filledCount(handle);
    }

    @Override
    public void close() {
        Native.unsubscribe(handle);
        onClose.accept(this);
    }

    /** An event. It is valid only while the listener runs. */
    public final class Event {
        private Event() {
        }

        /** Counts all events of the service from 1. */
        public long number() {
            return batch.number(0);
        }

        /** The cluster's time, in milliseconds since 1970. */
        public long time() {
            return batch.number(1);
        }

        /** Counts the events of a public topic from 1; 0 for other events. */
        public long topicNumber() {
            return batch.number(2);
        }

        /** Makes a new string, which is empty if the event has no topic. */
        public String topic() {
            return batch.topic();
        }

        /** What the service has emitted, between position and limit. The buffer has an array. */
        public ByteBuffer payload() {
            return batch.payload();
        }
    }
}
