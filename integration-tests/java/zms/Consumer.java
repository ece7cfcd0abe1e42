package zms;

import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * A group member. When its route changes, it deletes its registration, stops without a final commit, and starts again
 * after a random delay. It ignores {@code suspend} and {@code broadcast}.
 */
final class Consumer implements AutoCloseable {
    static final String INSTANCE = "DEFAULT_CONSUMER";

    private final Registry registry;
    private final String path;
    private final Journal journal;
    private final Statistics statistics;
    private Registry.Registration registration;
    private PollLoop loop;

    Consumer(Registry registry, String group, Journal journal) {
        this.registry = registry;
        this.journal = journal;
        path = "/zms/consumergroup/" + group;
        statistics = new Statistics(registry, group, Statistics.Role.CONSUMER);
        start(false);
    }

    private synchronized void start(boolean dies) {
        Route route = Route.read(registry, path);
        loop = new PollLoop(route, Boolean.getBoolean("ordered"), record -> {
            if (dies) {
                throw new IllegalStateException("the consumer lost its workers in a restart");
            }
            handle(route.cluster().name(), record);
        });
        registration = registry.register(route, INSTANCE, this::restart);
        loop.start();
    }

    private synchronized void restart() {
        // A ZMS consumer sends no statistics after its first restart.
        statistics.stop();
        loop.stop();
        registration.remove();
        Service.sleepAfterShutdown();
        start(Boolean.getBoolean("diesAtRestart"));
    }

    private void handle(String cluster, ConsumerRecord<String, String> record) {
        long start = System.nanoTime();
        String value = String.valueOf(record.value());
        String[] stamp = (value.startsWith("zms ") ? value : "zms " + record.offset() + " unknown").split("\\s+");
        journal.append("handled", start,
                cluster, record.partition(), record.offset(), stamp[1], stamp[2], record.key());
        statistics.recordLatency(start);
    }

    @Override
    public synchronized void close() {
        loop.stop();
        loop.awaitEnd();
        registration.remove();
    }
}
