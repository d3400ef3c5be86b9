import io.aeron.Aeron;
import io.aeron.ExclusivePublication;
import io.aeron.Subscription;
import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.ArchivingMediaDriver;
import io.aeron.archive.client.AeronArchive;
import io.aeron.archive.codecs.SourceLocation;
import io.aeron.archive.status.RecordingPos;
import io.aeron.driver.MediaDriver;
import io.aeron.logbuffer.FragmentHandler;
import java.io.File;
import java.util.Arrays;
import java.util.Comparator;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.status.CountersReader;

/** Measures recording and replay by Aeron's archive. */
final class BenchArchive {
    private BenchArchive() {
    }

    static void archive(final Bench bench) throws InterruptedException {
        final MediaDriver.Context driver = new MediaDriver.Context()
            .aeronDirectoryName(bench.text("dir"))
            .sharedIdleStrategy(bench.idle());
        final Archive.Context archive = new Archive.Context()
            .aeronDirectoryName(bench.text("dir"))
            .threadingMode(ArchiveThreadingMode.SHARED)
            .idleStrategySupplier(bench::idle);
        try (ArchivingMediaDriver node = ArchivingMediaDriver.launch(driver, archive)) {
            Bench.serve();
        }
    }

    /** A publication and its recording. */
    static final class Recording implements AutoCloseable {
        final Aeron aeron;
        final AeronArchive archive;
        final ExclusivePublication publication;
        final UnsafeBuffer message;
        final IdleStrategy idle;
        final CountersReader counters;
        final int counter;
        final long id;

        Recording(final Bench bench) {
            aeron = BenchTransport.connect(bench);
            archive = AeronArchive.connect(new AeronArchive.Context()
                .aeron(aeron)
                .controlRequestChannel("aeron:ipc")
                .controlResponseChannel("aeron:ipc"));
            final String channel = bench.text("channel");
            final int stream = (int) bench.number("stream");
            publication = aeron.addExclusivePublication(channel, stream);
            archive.startRecording(channel, stream, SourceLocation.LOCAL);
            message = BenchTransport.message(bench);
            idle = bench.idle();
            counters = aeron.countersReader();
            int counterId;
            while ((counterId = RecordingPos.findCounterIdBySession(
                counters, publication.sessionId(), archive.archiveId())) < 0) {
                Thread.yield();
            }
            counter = counterId;
            id = RecordingPos.getRecordingId(counters, counter);
        }

        void write(final long count) {
            for (long i = 0; i < count; i++) {
                BenchTransport.offer(publication, message, idle);
            }
            while (counters.getCounterValue(counter) < publication.position()) {
                idle.idle();
            }
            // Reads the archive's pings, which would otherwise fill their stream.
            archive.checkForErrorResponse();
        }

        @Override
        public void close() {
            publication.close();
            archive.close();
            aeron.close();
        }
    }

    static void record(final Bench bench) {
        final long count = bench.number("count");
        try (Recording recording = new Recording(bench)) {
            bench.warmUp(span -> {
                recording.write(count);
                deleteOldSegments(bench.text("segments"));
                return count;
            });
            final long position = recording.publication.position();
            Bench.printMeasuring();
            final long start = System.nanoTime();
            recording.write(count);
            final long nanos = System.nanoTime() - start;
            Bench.printResult(count, recording.publication.position() - position, nanos);
        }
    }

    /** Deletes all segment files but the last two, so that the warm-up does not fill the disk. */
    private static void deleteOldSegments(final String directory) {
        final File[] segments = new File(directory).listFiles((parent, name) -> name.endsWith(".rec"));
        Arrays.sort(segments, Comparator.comparingLong(
            file -> Long.parseLong(file.getName().split("[-.]")[1])));
        for (int i = 0; i < segments.length - 2; i++) {
            if (!segments[i].delete()) {
                throw new IllegalStateException("cannot delete " + segments[i]);
            }
        }
    }

    static void replay(final Bench bench) {
        final long count = bench.number("count");
        try (Recording recording = new Recording(bench)) {
            recording.write(count);
            bench.warmUp(span -> {
                replayAll(bench, recording, count);
                return count;
            });
            Bench.printMeasuring();
            final long start = System.nanoTime();
            replayAll(bench, recording, count);
            final long nanos = System.nanoTime() - start;
            Bench.printResult(count, recording.publication.position(), nanos);
        }
    }

    private static void replayAll(final Bench bench, final Recording recording, final long count) {
        final BenchTransport.Count received = new BenchTransport.Count();
        final FragmentHandler handler = (buffer, offset, length, header) -> received.messages++;
        try (Subscription subscription = recording.archive.replay(
            recording.id, 0, recording.publication.position(), bench.text("replay-channel"), 7_777)) {
            while (received.messages < count) {
                if (subscription.poll(handler, BenchTransport.FRAGMENT_LIMIT) == 0) {
                    recording.idle.idle();
                }
            }
        }
    }
}
