import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.client.AeronCluster;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/**
 * Runs Aeron in the interoperability tests. The first argument is the role of the process, the
 * others are options as name=value. A role prints lines with results, and at its end OK, or FAIL
 * with the cause. Drivers, archives and nodes print READY, and run until standard input ends.
 */
public final class Peer {
    private final Map<String, String> options = new HashMap<>();

    /** The calls that only later releases of Aeron have. */
    interface Later {
        /** Reads a recording from its start. Prints LIVE once it reads the live stream instead. */
        void persistent(Peer peer);

        void updateChannel(AeronArchive archive, long recording, String channel);

        void awaitNewLeader(AeronCluster.Context context, long timeoutNs);
    }

    /** Is empty unless the folder {@code later} was compiled, with a jar that the user has named. */
    static Optional<Later> later() {
        try {
            return Optional.of((Later) Class.forName("LaterRelease").getDeclaredConstructor().newInstance());
        } catch (final ClassNotFoundException notCompiled) {
            return Optional.empty();
        } catch (final ReflectiveOperationException failure) {
            throw new IllegalStateException(failure);
        }
    }

    private Peer(final String[] arguments) {
        for (int i = 1; i < arguments.length; i++) {
            final int equals = arguments[i].indexOf('=');
            options.put(arguments[i].substring(0, equals), arguments[i].substring(equals + 1));
        }
    }

    String text(final String name) {
        final String value = options.get(name);
        if (value == null) {
            throw new IllegalArgumentException("missing option: " + name);
        }
        return value;
    }

    String text(final String name, final String otherwise) {
        return options.getOrDefault(name, otherwise);
    }

    long number(final String name) {
        return Long.parseLong(text(name));
    }

    long number(final String name, final long otherwise) {
        return options.containsKey(name) ? number(name) : otherwise;
    }

    /** Sets all options whose names have this beginning as system properties. */
    void properties(final String beginning) {
        options.forEach((name, value) -> {
            if (name.startsWith(beginning)) {
                System.setProperty(name, value);
            }
        });
    }

    Content content() {
        return new Content(number("seed"), (int) number("min", 8), (int) number("max", 1300));
    }

    /** Ends the process with a failure after the option {@code deadline}, so that no test hangs. */
    private void startWatchdog() {
        final long seconds = number("deadline", 60);
        final Thread watchdog = new Thread(() -> {
            try {
                Thread.sleep(seconds * 1000);
            } catch (final InterruptedException ignored) {
                return;
            }
            System.out.println("FAIL: not done after " + seconds + " s");
            Runtime.getRuntime().halt(3);
        });
        watchdog.setDaemon(true);
        watchdog.start();
    }

    static void serveUntilInputEnds() throws IOException {
        System.out.println("READY");
        while (System.in.read() >= 0) {
            Thread.onSpinWait();
        }
    }

    public static void main(final String[] arguments) {
        final Peer peer = new Peer(arguments);
        peer.startWatchdog();
        // Aeron 1.47 has response channels only with this property.
        System.setProperty("aeron.enable.experimental.features", "true");
        try {
            switch (arguments[0]) {
                case "driver" -> TransportPeer.driver(peer);
                case "publish" -> TransportPeer.publish(peer);
                case "subscribe" -> TransportPeer.subscribe(peer);
                case "responses" -> TransportFeedback.responses(peer);
                case "reject" -> TransportFeedback.reject(peer);
                case "stat" -> TransportPeer.stat(peer);
                case "archive" -> ArchivePeer.archive(peer);
                case "record" -> ArchivePeer.record(peer);
                case "replay" -> ArchivePeer.replay(peer);
                case "list" -> ArchivePeer.list(peer);
                case "operations" -> ArchiveOperations.operations(peer);
                case "replicate" -> ArchiveOperations.replicate(peer);
                case "source" -> ArchiveOperations.source(peer);
                case "secured" -> ArchiveOperations.secured(peer);
                case "persistent" -> later().orElseThrow().persistent(peer);
                case "recording-events" -> RecordedStreams.events(peer);
                case "credentials" -> ClusterRequests.credentials(peer);
                case "heartbeat" -> ClusterRequests.heartbeat(peer);
                case "node" -> NodePeer.node(peer);
                case "cluster-client" -> ClusterPeer.client(peer);
                default -> throw new IllegalArgumentException("unknown role " + arguments[0]);
            }
            System.out.println("OK");
            System.out.flush();
            Runtime.getRuntime().halt(0);
        } catch (final Throwable failure) {
            failure.printStackTrace(System.out);
            System.out.println("FAIL: " + failure);
            System.out.flush();
            Runtime.getRuntime().halt(1);
        }
    }
}
