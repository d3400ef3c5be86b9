import coracle.client.Connection;
import java.nio.charset.StandardCharsets;

public final class Hello {
    public static void main(String[] arguments) {
        try (Connection cluster = Connection.connect(arguments[0], "timeout=5s")) {
            byte[] answer = cluster.request("{\"amount\":5}".getBytes(StandardCharsets.UTF_8));
            System.out.println(new String(answer, StandardCharsets.UTF_8));
        }
    }
}
