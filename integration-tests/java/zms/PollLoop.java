package zms;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A thread that polls one cluster, handles each batch in parallel and commits it asynchronously. Any error ends it. */
final class PollLoop implements ConsumerRebalanceListener {
    private static final Duration POLL_TIMEOUT = Duration.ofSeconds(3);

    private final CompletableFuture<Void> firstPoll = new CompletableFuture<>();
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private final KafkaConsumer<String, String> kafka;
    private final boolean isLatest;
    private final boolean isOrdered;
    private final Handler handler;
    private volatile boolean isStopped;

    PollLoop(Route route, boolean isOrdered, Handler handler) {
        this.isOrdered = isOrdered;
        this.handler = handler;
        String consumeFrom = route.entry().getProperty("consumeFrom", "");
        isLatest = !consumeFrom.isEmpty() && !consumeFrom.equalsIgnoreCase("earliest");
        Properties config = route.clientConfig();
        config.put("group.id", route.name());
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", isLatest ? "latest" : "earliest");
        kafka = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        kafka.subscribe(List.of(route.entry().getProperty("bindingTopic")), this);
    }

    /** Returns after the first poll, and throws if that fails. */
    void start() {
        new Thread(this::run, "poll").start();
        firstPoll.join();
    }

    void stop() {
        isStopped = true;
        kafka.wakeup();
    }

    void awaitEnd() {
        ended.join();
    }

    private void run() {
        try (kafka) {
            while (!isStopped) {
                process(kafka.poll(POLL_TIMEOUT));
                firstPoll.complete(null);
            }
        } catch (WakeupException stopped) {
            firstPoll.complete(null);
        } catch (RuntimeException error) {
            System.err.println("the poll thread ended: " + error);
            firstPoll.completeExceptionally(error);
        } finally {
            ended.complete(null);
        }
    }

    private void process(ConsumerRecords<String, String> batch) {
        batch.partitions().parallelStream().map(batch::records)
                .forEach(records -> (isOrdered ? records.stream() : records.parallelStream()).forEach(handler::handle));
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        batch.forEach(record -> offsets.put(
                new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1)));
        if (!offsets.isEmpty() && !isStopped) {
            kafka.commitAsync(offsets, null);
        }
    }

    /** ZMS starts a {@code latest} group at offset 0, and at the end only if that offset is out of range. */
    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        for (TopicPartition partition : partitions) {
            if (kafka.committed(partition) == null && isLatest) {
                kafka.seek(partition, 0);
            }
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        // The commit of every handled batch has been sent already.
    }

    /** The application's callback. */
    interface Handler {
        void handle(ConsumerRecord<String, String> record);
    }
}
