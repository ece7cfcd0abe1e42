package plain;

import java.io.FileOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** {@code BOOTSTRAP FILE GROUP}: appends each value as a share group, until its standard input ends. */
public final class ShareReader {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[2]);
        var input = new FutureTask<>(System.in::readAllBytes);
        new Thread(input).start();
        try (var file = new PrintStream(new FileOutputStream(args[1], true), true);
                var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (!input.isDone()) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> file.println(record.value()));
            }
            // Closing would release the records of the last poll for another delivery.
            consumer.commitSync();
        }
    }
}
