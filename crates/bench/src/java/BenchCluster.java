import io.aeron.Aeron;
import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.cluster.ClusteredMediaDriver;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.client.EgressListener;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.Header;
import java.io.IOException;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import org.agrona.DirectBuffer;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.YieldingIdleStrategy;

/** Aeron's members of a cluster that echoes messages, and Aeron's clients that measure it. */
final class BenchCluster {
    /** How long a cluster may take to start or to answer. */
    private static final long TIMEOUT_NS = 60_000_000_000L;
    /** Maximum number of fragments that are received in one pass. */
    private static final int FRAGMENT_LIMIT = 256;
    /** Interval at which the client checks whether the leader was killed. */
    private static final long KILL_CHECK_INTERVAL_NS = 1_000_000;

    private BenchCluster() {
    }

    /** Driver, archive and consensus module of a member, and the containers of its services. */
    record Member(ClusteredMediaDriver node, List<ClusteredServiceContainer> containers) {
    }

    static void member(final Bench bench, final Service first) throws InterruptedException {
        launchMember(bench, first);
        Bench.serve();
    }

    static Member launchMember(final Bench bench, final Service first) {
        final String directory = bench.text("directory");
        final String aeron = bench.text("dir");
        final MediaDriver.Context driver = new MediaDriver.Context()
            .aeronDirectoryName(aeron)
            .threadingMode(ThreadingMode.SHARED);
        final Archive.Context archive = new Archive.Context()
            .aeronDirectoryName(aeron)
            .archiveDirectoryName(directory + "/archive")
            .threadingMode(ArchiveThreadingMode.SHARED);
        final ConsensusModule.Context module = new ConsensusModule.Context()
            .aeronDirectoryName(aeron)
            .clusterDirectoryName(directory + "/cluster")
            .clusterMemberId((int) bench.number("member"))
            .clusterMembers(bench.text("members"))
            .serviceCount((int) bench.number("services"));
        final boolean hasDefaultIdle = bench.text("idle").equals("default");
        if (!hasDefaultIdle) {
            driver.sharedIdleStrategy(bench.idle());
            archive.idleStrategySupplier(bench::idle);
            module.idleStrategySupplier(bench::idle);
        }
        final ClusteredMediaDriver node = ClusteredMediaDriver.launch(driver, archive, module);
        final List<ClusteredServiceContainer> containers = new ArrayList<>();
        for (int id = 0; id < module.serviceCount(); id++) {
            final ClusteredServiceContainer.Context container =
                new ClusteredServiceContainer.Context()
                    .aeronDirectoryName(aeron)
                    .clusterDirectoryName(directory + "/cluster")
                    .serviceId(id)
                    .clusteredService(id == 0 ? first : new Service());
            if (!hasDefaultIdle) {
                container.idleStrategySupplier(bench::idle);
            }
            containers.add(ClusteredServiceContainer.launch(container));
        }
        return new Member(node, containers);
    }

    /** A service that only reads the messages, and takes empty snapshots. */
    static class Service implements ClusteredService {
        Cluster cluster;

        @Override
        public void onStart(final Cluster cluster, final Image snapshotImage) {
            this.cluster = cluster;
        }

        @Override
        public void onSessionOpen(final ClientSession session, final long timestamp) {
        }

        @Override
        public void onSessionClose(
            final ClientSession session, final long timestamp, final CloseReason closeReason) {
        }

        @Override
        public void onSessionMessage(final ClientSession session, final long timestamp,
            final DirectBuffer buffer, final int offset, final int length, final Header header) {
        }

        @Override
        public void onTimerEvent(final long correlationId, final long timestamp) {
        }

        @Override
        public void onTakeSnapshot(final ExclusivePublication snapshotPublication) {
        }

        @Override
        public void onRoleChange(final Cluster.Role newRole) {
        }

        @Override
        public void onTerminate(final Cluster cluster) {
        }
    }

    /** Sends each message back. */
    static final class Echo extends Service {
        @Override
        public void onSessionMessage(final ClientSession session, final long timestamp,
            final DirectBuffer buffer, final int offset, final int length, final Header header) {
            long result;
            while (session != null && (result = session.offer(buffer, offset, length)) < 0) {
                if (result != Publication.ADMIN_ACTION && result != Publication.BACK_PRESSURED) {
                    return;
                }
                cluster.idleStrategy().idle();
            }
        }
    }

    /** A client with one or more sessions with the cluster, and with a driver of its own. */
    abstract static class Session implements EgressListener {
        final UnsafeBuffer message;
        /** Send times of messages that are too short to contain them. Echoes arrive in order. */
        final ArrayDeque<Long> sent = new ArrayDeque<>();
        final IdleStrategy idle;
        final Aeron aeron;
        final AeronCluster.Context context;
        /** Step the driver and its client. They are null if driver and client have threads. */
        final AgentInvoker driverInvoker;
        final AgentInvoker clientInvoker;
        /** The sessions, which send in turn. */
        final AeronCluster[] clusters;
        /** Index of the session that sends the next message. */
        int next;

        Session(final Bench bench, final boolean hasDriverThread) {
            message = BenchTransport.message(bench);
            idle = bench.idle();
            clusters = new AeronCluster[(int) bench.number("sessions")];
            if (clusters.length > 1 && message.capacity() < Long.BYTES) {
                // Only echoes of the same session arrive in the order of their messages.
                throw new IllegalArgumentException(
                    "length: expected at least 8 bytes with several sessions");
            }
            final MediaDriver.Context driver = new MediaDriver.Context()
                .aeronDirectoryName(bench.text("dir"))
                .sharedIdleStrategy(bench.idle())
                .threadingMode(hasDriverThread ? ThreadingMode.SHARED : ThreadingMode.INVOKER);
            driverInvoker = MediaDriver.launch(driver).sharedAgentInvoker();
            final Aeron.Context client = new Aeron.Context().aeronDirectoryName(bench.text("dir"));
            if (!hasDriverThread) {
                client.useConductorAgentInvoker(true).driverAgentInvoker(driverInvoker);
            }
            aeron = Aeron.connect(client);
            clientInvoker = aeron.conductorAgentInvoker();
            context = new AeronCluster.Context()
                .aeron(aeron)
                .agentInvoker(driverInvoker)
                .egressListener(this)
                .idleStrategy(new YieldingIdleStrategy())
                .messageTimeoutNs(TIMEOUT_NS)
                .ingressChannel(bench.text("ingress-channel"))
                .ingressEndpoints(bench.text("ingress"))
                .egressChannel(bench.text("egress"));
        }

        final void open() {
            for (int i = 0; i < clusters.length; i++) {
                clusters[i] = AeronCluster.connect(context.clone());
                // Opening many sessions takes longer than the cluster keeps a silent one.
                if (i % 32 == 31) {
                    for (int open = 0; open < i; open++) {
                        clusters[open].sendKeepAlive();
                    }
                }
            }
        }

        final int step() {
            return driverInvoker == null ? 0 : driverInvoker.invoke() + clientInvoker.invoke();
        }

        final int poll() {
            int sum = 0;
            int fragments;
            do {
                fragments = 0;
                for (final AeronCluster cluster : clusters) {
                    fragments += cluster.pollEgress();
                }
                sum += fragments;
            }
            while (fragments > 0 && sum < FRAGMENT_LIMIT);
            return sum;
        }

        /** Sends a message with this time in the next session; returns whether it was accepted. */
        final boolean send(final long at) {
            final boolean hasTimestamp = message.capacity() >= Long.BYTES;
            if (hasTimestamp) {
                message.putLong(0, at, ByteOrder.LITTLE_ENDIAN);
            }
            final AeronCluster cluster = clusters[next];
            next = next + 1 < clusters.length ? next + 1 : 0;
            final long result = cluster.offer(message, 0, message.capacity());
            if (result == Publication.MAX_POSITION_EXCEEDED || cluster.isClosed()) {
                throw new IllegalStateException("offer returned " + result);
            }
            if (result > 0 && !hasTimestamp) {
                sent.add(at);
            }
            return result > 0;
        }

        @Override
        public void onMessage(final long clusterSessionId, final long timestamp,
            final DirectBuffer buffer, final int offset, final int length, final Header header) {
            onEcho(length < Long.BYTES
                ? sent.remove() : buffer.getLong(offset, ByteOrder.LITTLE_ENDIAN));
        }

        /** Called for each echo, with the time at which its message was sent. */
        void onEcho(final long sent) {
        }
    }

    /** Keeps a given number of messages in flight, and measures their round trips. */
    private static final class Load extends Session {
        final int window;
        final long[] times;
        int inFlight;
        int count;
        /** Time of the first echo in this pass, used for all echoes of the pass; 0 before it. */
        long receivedAt;

        Load(final Bench bench) {
            super(bench, false);
            window = (int) bench.number("window");
            times = new long[(int) bench.number("samples")];
        }

        @Override
        void onEcho(final long sent) {
            if (receivedAt == 0) {
                receivedAt = System.nanoTime();
            }
            times[count++] = receivedAt - sent;
            inFlight--;
        }

        long run(final long span) {
            final long end = System.nanoTime() + span;
            count = 0;
            while (true) {
                final long now = System.nanoTime();
                if (now - end >= 0 || count + window > times.length) {
                    return now;
                }
                receivedAt = 0;
                int done = step() + poll();
                if (inFlight < window) {
                    final long at = System.nanoTime();
                    while (inFlight < window && send(at)) {
                        inFlight++;
                        done++;
                    }
                }
                if (done == 0) {
                    idle.idle();
                }
            }
        }
    }

    static void load(final Bench bench) throws IOException {
        final Load load = new Load(bench);
        load.open();
        bench.warmUp(span -> {
            load.run(span);
            return load.count;
        });
        Bench.printMeasuring();
        final long start = System.nanoTime();
        final long end = load.run(bench.nanos("measure-ms"));
        Bench.write(bench.text("out"), load.times, load.count);
        Bench.printResult(load.count, (long) load.count * load.message.capacity(), end - start);
    }

    /** Waits for a single echo. */
    private static final class FirstEcho extends Session {
        boolean isEchoed;

        FirstEcho(final Bench bench) {
            super(bench, false);
        }

        @Override
        void onEcho(final long sent) {
            isEchoed = true;
        }
    }

    static void firstEcho(final Bench bench) throws InterruptedException {
        final FirstEcho first = new FirstEcho(bench);
        System.out.println("READY");
        System.out.flush();
        first.open();
        boolean isSent = false;
        while (!first.isEchoed) {
            first.step();
            first.poll();
            isSent = isSent || first.send(System.nanoTime());
            first.idle.idle();
        }
        System.out.println("ECHO");
        System.out.flush();
        // The parent process still samples the resource usage of this one.
        Thread.sleep(TIMEOUT_NS / 1_000_000);
    }

    /**
     * Sends messages at a fixed rate, also while there is no leader, until a message that was sent
     * after the leader was killed is echoed.
     */
    private static final class Outage extends Session {
        long killedAt = Long.MAX_VALUE;
        long echoedAt = -1;
        final long interval;
        long nextSend;
        long echoes;

        Outage(final Bench bench) throws ReflectiveOperationException {
            super(bench, true);
            interval = bench.number("interval-us") * 1_000;
            try {
                // By default the client gives up after twice the members' heartbeat timeout.
                AeronCluster.Context.class.getMethod("newLeaderTimeoutNs", long.class)
                    .invoke(context, TIMEOUT_NS);
            } catch (final NoSuchMethodException ignored) {
                // Earlier releases of Aeron have no such timeout.
            }
        }

        @Override
        void onEcho(final long sent) {
            echoes++;
            if (sent > killedAt && echoedAt < 0) {
                echoedAt = System.nanoTime();
            }
        }

        /** Sends and receives for a span, and returns the number of echoes. */
        long run(final long span) {
            final long end = System.nanoTime() + span;
            echoes = 0;
            for (long now = System.nanoTime(); now - end < 0; now = System.nanoTime()) {
                final int done = poll();
                for (; nextSend <= now; nextSend += interval) {
                    send(now);
                }
                if (done == 0) {
                    idle.idle();
                }
            }
            return echoes;
        }
    }

    static void outage(final Bench bench)
        throws IOException, InterruptedException, ReflectiveOperationException {
        final Outage outage = new Outage(bench);
        outage.open();
        outage.nextSend = System.nanoTime();
        bench.warmUp(outage::run);
        Bench.printMeasuring();
        System.out.println("LEADER " + outage.clusters[0].leaderMemberId());
        System.out.flush();
        final Path path = Path.of(bench.text("killed"));
        while (outage.echoedAt < 0) {
            outage.run(KILL_CHECK_INTERVAL_NS);
            if (outage.killedAt == Long.MAX_VALUE && Files.exists(path)) {
                outage.killedAt = Long.parseLong(Files.readString(path));
            }
        }
        System.out.println("OUTAGE " + (outage.echoedAt - outage.killedAt));
        System.out.flush();
        Thread.sleep(TIMEOUT_NS / 1_000_000);
    }
}
