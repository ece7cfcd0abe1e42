import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * {@code BOOTSTRAP TOPIC}: sends a record for each line {@code NUMBER PARTITION}, and prints {@code NUMBER true} or
 * {@code NUMBER false} as its outcome. It has the timeouts of the SDK's default profile.
 */
public final class LineProducer {
    public static void main(String[] args) throws IOException {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0],
                "client.id", args[1],
                "delivery.timeout.ms", 30_000,
                "request.timeout.ms", 10_000);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                producer.send(
                        new ProducerRecord<>(args[1], Integer.valueOf(words[1]), "key", words[0]),
                        (stored, error) -> System.out.println(words[0] + " " + (error == null)));
            }
        }
    }
}
