import io.aeron.Aeron;
import io.aeron.ErrorCode;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.Subscription;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.agrona.concurrent.UnsafeBuffer;

/** Aeron's clients whose subscribers answer the publisher: with responses, or with a rejection. */
final class TransportFeedback {
    private static final int REQUEST_STREAM = 1;
    private static final int RESPONSE_STREAM = 2;

    private TransportFeedback() {
    }

    /**
     * Several requesters of one driver send numbers to a responder, which sends them back. Each
     * requester must get exactly its own numbers, through a single image.
     */
    static void responses(final Peer peer) {
        final String requestChannel = peer.text("requests");
        final String responseChannel = peer.text("responses");
        try (Aeron aeron = TransportPeer.connect(peer)) {
            final Responder responder = new Responder(aeron, requestChannel, responseChannel);
            final List<Requester> requesters = new ArrayList<>();
            long number = 0;
            // Each requester joins while the earlier ones already get responses.
            while (requesters.size() < peer.number("requesters")) {
                requesters.add(new Requester(aeron, requestChannel, responseChannel));
                for (long round = 0; round < peer.number("rounds"); round++) {
                    for (final Requester requester : requesters) {
                        requester.send(number++);
                    }
                    await(() -> {
                        responder.poll();
                        return requesters.stream().allMatch(Requester::hasResponse);
                    });
                }
            }
            System.out.println("VERIFIED " + number);
        }
    }

    /** A subscriber rejects its image. Prints the reason that the publisher receives. */
    static void reject(final Peer peer) throws ReflectiveOperationException {
        final CompletableFuture<String> reason = new CompletableFuture<>();
        final Aeron.Context context = new Aeron.Context()
            .aeronDirectoryName(peer.text("dir"))
            .publicationErrorFrameHandler(error -> reason.complete(
                error.errorCode() == ErrorCode.IMAGE_REJECTED.value()
                    ? error.errorMessage() : "wrong code " + error.errorCode()));
        try (Aeron aeron = Aeron.connect(context)) {
            final Subscription subscription = aeron.addSubscription(peer.text("channel"), 1);
            final Publication publication = aeron.addPublication(peer.text("channel"), 1);
            await(() -> subscription.isConnected() && publication.isConnected());
            // The method is public only in later releases.
            final Method reject = Image.class.getDeclaredMethod("reject", String.class);
            reject.setAccessible(true);
            reject.invoke(subscription.imageAtIndex(0), peer.text("reason"));
            System.out.println("REASON " + reason.join());
            await(() -> !publication.isConnected());
        }
    }

    private static String correlated(final String channel, final long id) {
        return channel + "|response-correlation-id=" + id;
    }

    private static void await(final BooleanSupplier condition) {
        while (!condition.getAsBoolean()) {
            LockSupport.parkNanos(100_000);
        }
    }

    private static final class Responder {
        private final Aeron aeron;
        private final Subscription requests;
        private final String responseChannel;
        private final Map<Long, Publication> responsesByImage = new HashMap<>();

        Responder(final Aeron aeron, final String requestChannel, final String responseChannel) {
            this.aeron = aeron;
            this.requests = aeron.addSubscription(requestChannel, REQUEST_STREAM);
            this.responseChannel = responseChannel;
        }

        void poll() {
            for (final Image image : requests.images()) {
                final Publication responses = responsesByImage.computeIfAbsent(
                    image.correlationId(),
                    id -> aeron.addPublication(correlated(responseChannel, id), RESPONSE_STREAM));
                image.poll((buffer, offset, length, header) ->
                    await(() -> responses.offer(buffer, offset, length) > 0), 1);
            }
        }
    }

    /** Has at most one request without a response. */
    private static final class Requester {
        private static final long NONE = -1;
        private final UnsafeBuffer message = new UnsafeBuffer(new byte[8]);
        private final Subscription responses;
        private final Publication requests;
        private long expected = NONE;
        private boolean hasWrongResponse;

        Requester(final Aeron aeron, final String requestChannel, final String responseChannel) {
            responses = aeron.addSubscription(responseChannel, RESPONSE_STREAM);
            requests = aeron.addExclusivePublication(
                correlated(requestChannel, responses.registrationId()), REQUEST_STREAM);
        }

        void send(final long number) {
            expected = number;
            message.putLong(0, number);
            await(() -> requests.offer(message) > 0);
        }

        boolean hasResponse() {
            responses.poll((buffer, offset, length, header) -> {
                hasWrongResponse |= buffer.getLong(offset) != expected;
                expected = NONE;
            }, 1);
            // Not thrown in the handler, because the poll would catch the exception.
            if (hasWrongResponse || responses.imageCount() > 1) {
                throw new IllegalStateException("a requester gets the responses to another one");
            }
            return expected == NONE;
        }
    }
}
