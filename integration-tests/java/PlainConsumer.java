import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** {@code BOOTSTRAP GROUP TOPIC [ASSIGNORS]}: stays in a group until its standard input ends. */
public final class PlainConsumer {
    public static void main(String[] args) {
        Map<String, Object> config = new HashMap<>(
                Map.of("bootstrap.servers", args[0], "group.id", args[1], "heartbeat.interval.ms", 300));
        if (args.length > 3) {
            config.put("partition.assignment.strategy", args[3]);
        }
        var input = new FutureTask<>(System.in::readAllBytes);
        var reader = new Thread(input);
        reader.setDaemon(true);
        reader.start();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[2]));
            while (!input.isDone()) {
                consumer.poll(Duration.ofMillis(100));
            }
        }
    }
}
