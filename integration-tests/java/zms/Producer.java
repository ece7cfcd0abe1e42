package zms;

import java.time.Duration;
import java.util.Properties;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An asynchronous producer. When its route changes, it deletes its registration and then flushes. Sends fail during the
 * flush; the first send after it opens a new client and registers again.
 */
final class Producer implements AutoCloseable {
    static final String INSTANCE = "DEFAULT_PRODUCER";

    private static final Duration FLUSH_TIMEOUT = Duration.ofSeconds(3);
    private static final int KEYS = 16;

    private final Registry registry;
    private final String topic;
    private final Journal journal;
    private final Statistics statistics;
    private volatile Client current;

    Producer(Registry registry, String topic, Journal journal) {
        this.registry = registry;
        this.topic = topic;
        this.journal = journal;
        statistics = new Statistics(registry, topic, Statistics.Role.PRODUCER);
        open();
    }

    /** Opens a client with ZMS's settings. All timeouts are Kafka's defaults. */
    static KafkaProducer<String, String> connect(Route route) {
        Properties config = route.clientConfig();
        config.put("acks", "all");
        config.put("retries", 0);
        config.put("max.in.flight.requests.per.connection", 1);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    /** Sends message number {@code index} of the stream {@code name}, and journals the result. */
    void send(String name, long index) {
        String key = "key-" + index % KEYS;
        long number = index / KEYS;
        long start = System.nanoTime();
        try {
            Client existing = current;
            Client client = existing == null ? open() : existing;
            client.kafka().send(new ProducerRecord<>(topic, key, "zms " + number + " " + name), (stored, error) -> {
                if (error == null) {
                    journal.append("acknowledged", start,
                            client.cluster(), stored.partition(), stored.offset(), number, name, key);
                    statistics.recordLatency(start);
                } else {
                    journal.append("failed", start, "unknown", number, name, key, error);
                }
                statistics.recordSend(error == null);
            });
        } catch (RuntimeException error) {
            journal.append("failed", start, "not-sent", number, name, key, error);
        }
    }

    private synchronized Client open() {
        Route route = Route.read(registry, "/zms/topic/" + topic);
        current = new Client(route.cluster().name(), connect(route), registry.register(route, INSTANCE, this::restart));
        return current;
    }

    private void restart() {
        close();
        Service.sleepAfterShutdown();
    }

    @Override
    public synchronized void close() {
        if (current != null) {
            current.registration().remove();
            current.kafka().close(FLUSH_TIMEOUT);
            current = null;
        }
    }

    private record Client(String cluster, KafkaProducer<String, String> kafka, Registry.Registration registration) { }
}
