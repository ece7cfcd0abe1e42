import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** {@code BOOTSTRAP USER PASSWORD TOPIC}: sends one batch of 20 records, and prints the outcome of each. */
public final class BatchProducer {
    public static void main(String[] args) {
        String login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"%s\";";
        Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0],
                "security.protocol", "SASL_PLAINTEXT",
                "sasl.mechanism", "PLAIN",
                "sasl.jaas.config", login.formatted(args[1], args[2]),
                "enable.idempotence", false,
                "linger.ms", 10_000);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int index = 0; index < 20; index++) {
                producer.send(
                        new ProducerRecord<>(args[3], "record " + index),
                        (stored, error) -> System.out.println(error == null ? "stored" : error.getClass().getSimpleName()));
            }
        }
    }
}
