import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveTool;
import io.aeron.archive.ArchiveTool.VerifyOption;
import io.aeron.archive.client.ArchiveException;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ClusterBackup;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.NanosecondClusterClock;
import io.aeron.cluster.codecs.BackupQueryDecoder;
import io.aeron.cluster.codecs.HeartbeatRequestDecoder;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.security.SimpleAuthenticator;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.EnumSet;
import java.util.concurrent.TimeUnit;
import org.agrona.ErrorHandler;
import org.agrona.concurrent.BackoffIdleStrategy;
import org.agrona.concurrent.IdleStrategy;

/** Runs parts of a node of Aeron. {@code src/member.rs} does the same for Coracle. */
final class NodePeer {
    private static final int TERM_LENGTH = 1 << 20;

    private final Peer peer;

    private NodePeer(final Peer peer) {
        this.peer = peer;
    }

    /** Options whose names begin with "aeron." become system properties, which Aeron reads. */
    static void node(final Peer peer) throws Exception {
        // On a busy machine the driver may be silent for longer than the default timeout.
        System.setProperty("aeron.driver.timeout", "30000");
        peer.properties("aeron.");
        final NodePeer node = new NodePeer(peer);
        final Deque<AutoCloseable> parts = new ArrayDeque<>();
        try {
            for (final String part : peer.text("parts").split(",")) {
                parts.push(node.launch(part));
            }
            Peer.serveUntilInputEnds();
        } finally {
            while (!parts.isEmpty()) {
                parts.pop().close();
            }
        }
    }

    private AutoCloseable launch(final String part) {
        return switch (part) {
            case "driver" -> MediaDriver.launch(driver());
            case "archive" -> launchArchive();
            case "module" -> ConsensusModule.launch(module());
            case "container" -> ClusteredServiceContainer.launch(container());
            case "backup" -> ClusterBackup.launch(backup());
            default -> throw new IllegalArgumentException("unknown part " + part);
        };
    }

    /**
     * After a kill, an archive without checksums does not start if its last fragment crosses a page.
     * Its message asks the operator to run the verification, which truncates the fragment.
     */
    private Archive launchArchive() {
        try {
            return Archive.launch(archive());
        } catch (final ArchiveException refusal) {
            if (!refusal.getMessage().contains("straddling page boundary")) {
                throw refusal;
            }
            final File directory = new File(peer.text("home"), "archive");
            final PrintStream nowhere = new PrintStream(OutputStream.nullOutputStream());
            ArchiveTool.verify(
                nowhere, directory, EnumSet.noneOf(VerifyOption.class), null, file -> true);
            return Archive.launch(archive());
        }
    }

    private static IdleStrategy idle() {
        return new BackoffIdleStrategy(10, 20, 1_000, 1_000_000);
    }

    private static ErrorHandler errors(final String part) {
        return error -> System.out.println("REMARK " + part + ": " + error);
    }

    private MediaDriver.Context driver() {
        return new MediaDriver.Context()
            .aeronDirectoryName(peer.text("aeron"))
            .threadingMode(ThreadingMode.SHARED)
            .sharedIdleStrategy(idle())
            .errorHandler(errors("driver"))
            .dirDeleteOnStart(true)
            .spiesSimulateConnection(true)
            .publicationTermBufferLength(TERM_LENGTH)
            .ipcTermBufferLength(TERM_LENGTH);
    }

    private Archive.Context archive() {
        return new Archive.Context()
            .aeronDirectoryName(peer.text("aeron"))
            .archiveDir(new File(peer.text("home"), "archive"))
            .threadingMode(ArchiveThreadingMode.SHARED)
            .idleStrategySupplier(NodePeer::idle)
            .errorHandler(errors("archive"))
            .segmentFileLength(TERM_LENGTH)
            .controlChannel(peer.text("control"))
            .replicationChannel("aeron:udp?endpoint=127.0.0.1:0");
    }

    private ConsensusModule.Context module() {
        final ConsensusModule.Context context = new ConsensusModule.Context();
        final byte[] secret = ClusterRequests.bytes(peer.text("secret", ""));
        if (secret.length > 0) {
            context.authenticatorSupplier(new SimpleAuthenticator.Builder().principal(secret, secret)::newInstance);
        }
        // By default, Aeron 1.47 allows only the first of these.
        context.authorisationServiceSupplier(() -> (protocol, action, type, principal) ->
            action == BackupQueryDecoder.TEMPLATE_ID || action == HeartbeatRequestDecoder.TEMPLATE_ID);
        if (peer.text("time-unit", "").equals("nanoseconds")) {
            context.clusterClock(new NanosecondClusterClock());
        }
        return context
            .aeronDirectoryName(peer.text("aeron"))
            .clusterDir(new File(peer.text("home"), "cluster"))
            .idleStrategySupplier(NodePeer::idle)
            .errorHandler(errors("module"))
            .terminationHook(() -> System.out.println("REMARK module: terminated"))
            .replicationChannel("aeron:udp?endpoint=127.0.0.1:0");
    }

    /** Copies the cluster whose members have the endpoints in the option {@code consensus}. */
    private ClusterBackup.Context backup() {
        final AeronArchive.Context clusterArchive = new AeronArchive.Context()
            .controlRequestChannel("aeron:udp")
            .controlResponseChannel("aeron:udp?endpoint=127.0.0.1:0");
        return new ClusterBackup.Context()
            .aeronDirectoryName(peer.text("aeron"))
            .clusterDir(new File(peer.text("home"), "cluster"))
            .idleStrategySupplier(NodePeer::idle)
            .errorHandler(errors("backup"))
            .clusterConsensusEndpoints(peer.text("consensus"))
            .consensusChannel("aeron:udp?endpoint=" + peer.text("replies"))
            .catchupEndpoint(peer.text("log"))
            .clusterArchiveContext(clusterArchive)
            .clusterBackupIntervalNs(TimeUnit.SECONDS.toNanos(1))
            .clusterBackupCoolDownIntervalNs(TimeUnit.SECONDS.toNanos(1));
    }

    private ClusteredServiceContainer.Context container() {
        return new ClusteredServiceContainer.Context()
            .aeronDirectoryName(peer.text("aeron"))
            .clusterDir(new File(peer.text("home"), "cluster"))
            .idleStrategySupplier(NodePeer::idle)
            .errorHandler(errors("container"))
            .terminationHook(() -> System.out.println("REMARK container: terminated"))
            .clusteredService(new EchoService(peer.number("pause", 0)));
    }
}
