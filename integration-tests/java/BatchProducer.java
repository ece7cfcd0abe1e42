import java.util.List;
import java.util.Map;

import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.login.AppConfigurationEntry;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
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
                "sasl.client.callback.handler.class", Credentials.class,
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

    /** Replaces the handler of Kafka 2.2.1, which calls {@code Subject.getSubject}. That throws on Java 25. */
    public static final class Credentials implements AuthenticateCallbackHandler {
        private Map<String, ?> options;

        @Override
        public void configure(Map<String, ?> config, String mechanism, List<AppConfigurationEntry> logins) {
            options = logins.getFirst().getOptions();
        }

        @Override
        public void handle(Callback[] callbacks) {
            for (Callback callback : callbacks) {
                if (callback instanceof NameCallback name) {
                    name.setName((String) options.get("username"));
                } else if (callback instanceof PasswordCallback password) {
                    password.setPassword(((String) options.get("password")).toCharArray());
                }
            }
        }

        @Override
        public void close() {}
    }
}
