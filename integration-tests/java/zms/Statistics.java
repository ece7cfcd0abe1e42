package zms;

import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.yammer.metrics.core.Meter;
import com.yammer.metrics.core.MetricsRegistry;
import com.yammer.metrics.core.Timer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * Reports a client's meters and timer every 10 s, until a report fails. A consumer's meters stay at 0, as in ZMS on
 * Kafka. The producer's size and latency distributions are omitted.
 */
final class Statistics {
    private static final int INTERVAL_SECONDS = 10;
    private static final Map<String, Double> QUANTILES = Map.of("median", 0.5, "percent75", 0.75, "percent90", 0.9,
            "percent95", 0.95, "percent98", 0.98, "percent99", 0.99, "percent999", 0.999);

    private final MetricsRegistry metrics = new MetricsRegistry();
    private final Meter successes = metrics.newMeter(Statistics.class, "successes", "messages", TimeUnit.SECONDS);
    private final Meter failures = metrics.newMeter(Statistics.class, "failures", "messages", TimeUnit.SECONDS);
    private final Timer latency = metrics.newTimer(Statistics.class, "latency");
    private final ScheduledExecutorService scheduler = Executors.newSingleThreadScheduledExecutor();
    private KafkaProducer<String, String> kafka;

    Statistics(Registry registry, String name, Role role) {
        String topic = "statistic_topic_" + role.name().toLowerCase(Locale.ROOT) + "info";
        scheduler.scheduleWithFixedDelay(() -> {
            if (kafka == null) {
                kafka = Producer.connect(Route.read(registry, "/zms/topic/" + topic));
            }
            kafka.send(new ProducerRecord<>(topic, report(name, role)));
        }, INTERVAL_SECONDS, INTERVAL_SECONDS, TimeUnit.SECONDS);
    }

    void recordSend(boolean succeeded) {
        (succeeded ? successes : failures).mark();
    }

    void recordLatency(long startNanos) {
        latency.update(System.nanoTime() - startNanos, TimeUnit.NANOSECONDS);
    }

    void stop() {
        scheduler.shutdown();
    }

    private String report(String name, Role role) {
        ObjectNode report = JsonNodeFactory.instance.objectNode().put("timestamp", System.currentTimeMillis());
        report.putObject("clientInfo")
                .put("clientName", name).put("zmsName", role.instance).put("ip", Registry.ADDRESS);
        ArrayNode meters = report.putArray("meters");
        addMeter(meters, role.meterPrefix + "SuccessRate", successes);
        addMeter(meters, role.meterPrefix + "FailureRate", failures);
        ObjectNode timer = report.putArray("timers").addObject().put("type", role.timer);
        timer.put("min", latency.min()).put("max", latency.max());
        timer.put("mean", latency.mean()).put("stddev", latency.stdDev());
        QUANTILES.forEach((key, quantile) -> timer.put(key, latency.getSnapshot().getValue(quantile)));
        return report.toString();
    }

    private static void addMeter(ArrayNode meters, String type, Meter meter) {
        meters.addObject().put("type", type).put("count", meter.count()).put("mean", meter.meanRate())
                .put("min1Rate", meter.oneMinuteRate()).put("min5Rate", meter.fiveMinuteRate())
                .put("min15Rate", meter.fifteenMinuteRate());
    }

    /** The names under which each kind of client reports. */
    enum Role {
        PRODUCER(Producer.INSTANCE, "message", "sendCostRate"),
        CONSUMER(Consumer.INSTANCE, "consume", "userCostTimeMs");

        private final String instance;
        private final String meterPrefix;
        private final String timer;

        Role(String instance, String meterPrefix, String timer) {
            this.instance = instance;
            this.meterPrefix = meterPrefix;
            this.timer = timer;
        }
    }
}
