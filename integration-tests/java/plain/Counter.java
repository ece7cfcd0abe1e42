package plain;

import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * {@code BOOTSTRAP FILE PROTOCOL}: counts all orders with Kafka Streams and appends each count, until its standard
 * input ends. It starts with an empty state directory, as a new pod does.
 */
public final class Counter {
    public static void main(String[] args) throws Exception {
        var config = new Properties();
        config.put("bootstrap.servers", args[0]);
        if (args[2].equals("streams")) {
            try (var admin = Admin.create(config)) {
                var update = new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE);
                admin.updateFeatures(Map.of("streams.version", update), new UpdateFeaturesOptions()).all().get();
            }
        } else {
            config.put("session.timeout.ms", "10000");
        }
        config.putAll(Map.of("application.id", "counter", "group.protocol", args[2], "state.dir", args[1] + ".state",
                "commit.interval.ms", "2000", "statestore.cache.max.bytes", "0"));
        var file = new PrintStream(new FileOutputStream(args[1], true), true);
        var builder = new StreamsBuilder();
        builder.stream("orders", Consumed.with(Serdes.String(), Serdes.String()))
                .groupBy((key, value) -> "all", Grouped.with("totals", Serdes.String(), Serdes.String()))
                .count(Materialized.as("totals"))
                .toStream()
                .foreach((key, count) -> file.println(count));
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.cleanUp();
            streams.start();
            System.in.readAllBytes();
        }
    }
}
