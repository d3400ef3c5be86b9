import coracle.client.Connection;
import coracle.client.Listener;
import coracle.client.Subscription;
import java.nio.ByteBuffer;
import java.time.Duration;
import tally.Add;
import tally.Added;
import tally.Receipt;
import tally.Total;
import tools.jackson.databind.json.JsonMapper;

/** Adds an amount, and prints its answer, receipt and event. The package tally is generated. */
public final class TypedTally implements Listener {
    private static final JsonMapper JSON = new JsonMapper();
    private static final Duration WAIT = Duration.ofSeconds(30);

    public static void main(String[] arguments) {
        try (Connection cluster = Connection.connect(arguments[0], "recipient=7");
             Subscription events = cluster.subscribe("newest", "added")) {
            byte[] command = JSON.writeValueAsBytes(new Add().amount(3L).recipient(7L));
            Total total = JSON.readValue(cluster.request(command), Total.class);
            System.out.println("sum " + total.getSum());

            cluster.poll(new TypedTally(), WAIT);
            events.poll(event -> {
                System.out.println("event " + read(event.payload(), Added.class).getAmount());
            }, WAIT);
        }
    }

    @Override
    public void onReport(long number, ByteBuffer payload) {
        System.out.println("receipt " + read(payload, Receipt.class).getAmount());
    }

    @Override
    public void onAnswer(long number, ByteBuffer payload) {
        throw new IllegalStateException("this program offers nothing");
    }

    private static <T> T read(ByteBuffer payload, Class<T> type) {
        return JSON.readValue(payload.array(), payload.position(), payload.remaining(), type);
    }
}
