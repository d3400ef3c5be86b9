package coracle.client;

import static java.nio.ByteOrder.LITTLE_ENDIAN;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Passes items from the native library to a listener, and allocates nothing for them. The file
 * {@code batch.rs} has their layout.
 */
abstract class Batch<L> {
    enum Kind {
        ANSWER, MESSAGE, REPORT, REPORTS_LOST, NEW_LEADER, NEW_SESSION, UNANSWERED, ANSWER_TOO_LONG,
        DROPPED, EVENT, PLACE
    }

    private static final Kind[] KINDS = Kind.values();
    private static final int ITEM_HEADER_LENGTH = 40;
    /** A wait notices an interrupt or a close after this long. */
    private static final long SLICE_NANOS = 50_000_000;

    private final AtomicBoolean isPolled = new AtomicBoolean();
    /** The cursor after the last item that a listener has handled. */
    private final ByteBuffer handled = ByteBuffer.allocate(32);
    private ByteBuffer items;
    private ByteBuffer view;
    /** Where the present item begins, and where the last one ends. */
    private int start;
    private int end;
    private boolean isInListener;

    Batch(byte[] cursor) {
        handled.put(cursor);
        wrap(new byte[64 << 10]);
    }

    /** See {@link Native#receive}. */
    abstract byte[] fetch(byte[] array, long timeoutNanos);

    abstract void deliver(Kind kind, L listener);

    final int poll(L listener, Duration timeout) {
        Objects.requireNonNull(listener, "listener");
        long left = TimeUnit.NANOSECONDS.convert(timeout);
        if (!isPolled.compareAndSet(false, true)) {
            throw new IllegalStateException("poll runs already, on this thread or another one");
        }
        try {
            int count = drain(listener);
            while (count == 0) {
                long slice = Math.min(left, SLICE_NANOS);
                wrap(fetch(items.array(), slice));
                start = Integer.BYTES;
                end = items.getInt(0);
                count = drain(listener);
                left -= slice;
                if (left <= 0 || Thread.currentThread().isInterrupted()) {
                    break;
                }
            }
            return count;
        } finally {
            isPolled.set(false);
        }
    }

    private int drain(L listener) {
        int count = 0;
        while (start < end) {
            Kind kind = KINDS[items.getInt(start)];
            // What has a cursor must not be skipped, so it comes again after an exception.
            boolean isDone = length(0) == 0;
            isInListener = true;
            try {
                deliver(kind, listener);
                isDone = true;
            } finally {
                isInListener = false;
                if (isDone) {
                    advance();
                }
            }
            count += kind == Kind.PLACE ? 0 : 1;
        }
        return count;
    }

    private void advance() {
        if (length(0) > 0) {
            handled.clear().put(items.array(), offset(0), length(0));
        }
        start = offset(3);
    }

    private void wrap(byte[] array) {
        if (items == null || items.array() != array) {
            items = ByteBuffer.wrap(array).order(LITTLE_ENDIAN);
            view = ByteBuffer.wrap(array).order(LITTLE_ENDIAN);
        }
    }

    /** The parts of an item are cursor, topic and payload. */
    private int length(int part) {
        return items.getInt(start + 4 + 4 * part);
    }

    private int offset(int part) {
        int offset = start + ITEM_HEADER_LENGTH;
        for (int earlier = 0; earlier < part; earlier++) {
            offset += length(earlier);
        }
        return offset;
    }

    final long number(int index) {
        return items.getLong(start + 16 + 8 * index);
    }

    final String cursor() {
        return isInListener && length(0) > 0
            ? new String(items.array(), offset(0), length(0), UTF_8)
            : new String(handled.array(), 0, handled.position(), UTF_8);
    }

    final String topic() {
        return new String(items.array(), offset(1), length(1), UTF_8);
    }

    final ByteBuffer payload() {
        int offset = offset(2);
        return view.limit(offset + length(2)).position(offset);
    }
}
