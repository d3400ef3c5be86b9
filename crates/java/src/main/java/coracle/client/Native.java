package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/**
 * The connection of the Rust client. Texts are in UTF-8. A handle that is unknown or was released
 * throws {@link CoracleException.Closed}.
 */
final class Native {
    static {
        String host = System.getProperty("os.name") + "-" + System.getProperty("os.arch");
        try (InputStream library = Native.class.getResourceAsStream(host + "/libcoracle_java.so")) {
            if (library == null) {
                throw new UnsatisfiedLinkError(
                    "this jar of Coracle has no library for " + host + ": build it on such a host");
            }
            Path file = Files.createTempFile("coracle", ".so");
            try {
                Files.write(file, library.readAllBytes());
                System.load(file.toAbsolutePath().toString());
            } finally {
                Files.delete(file);
            }
        } catch (IOException cause) {
            throw new UnsatisfiedLinkError("cannot copy the library to java.io.tmpdir: " + cause);
        }
    }

    private Native() {
    }

    static String text(byte[] bytes) {
        return new String(bytes, UTF_8);
    }

    /** Ends each text with a zero byte. */
    static byte[] list(List<String> texts) {
        StringBuilder all = new StringBuilder();
        for (String text : texts) {
            if (text.indexOf(0) >= 0) {
                throw new CoracleException.InvalidArgument("a name or an option has a zero byte");
            }
            all.append(text).append('\0');
        }
        return all.toString().getBytes(UTF_8);
    }

    static native long connect(byte[] members, byte[] options);

    /** The handle stays valid until {@link #release}. */
    static native void close(long connection, boolean waits);

    static native void release(long connection);

    /** After a timeout, the request goes on as the operation {@code id}. The key may be null. */
    static native byte[] request(long connection, long id, byte[] key, byte[] message);

    static native byte[] query(long connection, byte[] query);

    static native void startRequest(long connection, long id, byte[] key, byte[] message);

    static native void startQuery(long connection, long id, byte[] query);

    /** From now on, {@link #nextDone} may return this operation. */
    static native void watch(long connection, long id);

    static native void forget(long connection, long id);

    /** Waits until an operation has its {@link #result}. Returns 0 after {@link #close}. */
    static native long nextDone(long connection);

    static native byte[] result(long connection, long id);

    /** The bytes are the key, unless its length is negative, and then the message. */
    static native long offer(long connection, byte[] bytes, int keyLength, int length);

    /** Fills the array for a {@link Batch}, or returns a longer one. */
    static native byte[] receive(long connection, byte[] array, long timeoutNanos);

    /** An automatic acknowledgement does nothing with {@code auto_acknowledge=false}. */
    static native void acknowledge(long connection, long number, boolean isAutomatic);

    static native long keyWaitMillis(long connection);

    static native int longestMessage(long connection);

    static native long logId(long connection);

    static native byte[] reportCursor(long connection);

    static native byte[] status(long connection);

    /** Topics and group may be null. */
    static native long subscribe(long connection, byte[] topics, byte[] after, byte[] group);

    /** Like {@link #receive}. */
    static native byte[] nextEvents(long subscription, byte[] array, long timeoutNanos);

    static native byte[] place(long subscription);

    static native long filledCount(long subscription);

    static native void unsubscribe(long subscription);

    static native long beginCopy(byte[] tables);

    /** Returns a line for each row, or null after the last page. */
    static native byte[] nextRows(long connection, long copy);

    static native byte[] copyPlace(long copy);

    static native void endCopy(long copy);
}
