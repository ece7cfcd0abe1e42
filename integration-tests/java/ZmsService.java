import java.io.ByteArrayInputStream;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.LocalDateTime;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * A service that uses the registry as ZMS's Java clients do: it reads its node, registers beside it, and follows a change
 * of the cluster by tearing its client down and opening another. It knows nothing of moves. A producer that follows
 * deletes its registration, and registers under the same name at its next send.
 *
 * <ul>
 *   <li>{@code send CONNECT TOPIC NAME JOURNAL}: about 100 numbered messages in a second.
 *   <li>{@code handle CONNECT GROUP NAME JOURNAL}: a member that acknowledges what it was given.
 * </ul>
 *
 * <p>Prints {@code ready} when it is at work, and ends when its standard input does. What happens goes into the journal,
 * a line for each message: {@code WORD BEGAN ENDED CLUSTER PARTITION OFFSET NUMBER PRODUCER KEY}.
 */
public final class ZmsService {
    private static final int KEYS = 16;

    private final String name;
    private final OutputStream journal;
    private final Route route;

    private ZmsService(String name, String journal, Route route) throws Exception {
        this.name = name;
        this.journal = new FileOutputStream(journal, true);
        this.route = route;
    }

    public static void main(String[] args) throws Exception {
        String kind = args[0].equals("send") ? "topic" : "consumergroup";
        Route route = new Route(args[1], "/zms/" + kind + "/" + args[2], args[3]);
        ZmsService service = new ZmsService(args[3], args[4], route);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Thread work = new Thread(() -> {
            if (kind.equals("topic")) {
                service.send(args[2]);
            } else {
                service.handle(args[2]);
            }
        });
        work.start();
        System.out.println("ready");
        while (System.in.read() >= 0) {
            // Whoever started this process says nothing until it is to end.
        }
        route.leave();
        work.join();
    }

    private void send(String topic) {
        Cluster cluster = route.cluster();
        KafkaProducer<String, String> producer = producer(cluster);
        for (long index = 0; route.isOpen(); index++) {
            if (!route.cluster().equals(cluster)) {
                route.setRegistered(false);
                // What is in flight fails.
                producer.close(Duration.ZERO);
                cluster = route.cluster();
                producer = producer(cluster);
                route.setRegistered(true);
            }
            send(producer, cluster, topic, index);
            pause(10);
        }
        producer.close();
    }

    private void send(KafkaProducer<String, String> producer, Cluster cluster, String topic, long index) {
        String key = "key-" + index % KEYS;
        long number = index / KEYS;
        long began = System.nanoTime();
        producer.send(new ProducerRecord<>(topic, key, "zms " + number + " " + name), (stored, error) -> {
            if (error == null) {
                String place = cluster.name + " " + stored.partition() + " " + stored.offset();
                note("acknowledged", began, place + " " + number + " " + name + " " + key);
            } else {
                note("failed", began, "unknown " + error.toString().replace('\n', ' '));
            }
        });
    }

    private void handle(String group) {
        while (route.isOpen()) {
            Cluster cluster = route.cluster();
            try (KafkaConsumer<String, String> consumer = consumer(cluster, group)) {
                consumer.subscribe(List.of(route.topic()));
                while (route.isOpen() && route.cluster().equals(cluster)) {
                    consumer.poll(Duration.ofMillis(100)).forEach(record -> handle(cluster, record));
                    consumer.commitSync();
                }
            }
        }
    }

    private void handle(Cluster cluster, ConsumerRecord<String, String> record) {
        long began = System.nanoTime();
        String[] stamp = record.value().split(" ", 3);
        String place = cluster.name + " " + record.partition() + " " + record.offset();
        note("handled", began, place + " " + stamp[1] + " " + stamp[2] + " " + record.key());
    }

    /** One write for each line, so that a kill cuts off one line at most. */
    private void note(String word, long began, String what) {
        String line = word + " " + began + " " + System.nanoTime() + " " + what + "\n";
        try {
            journal.write(line.getBytes(StandardCharsets.UTF_8));
        } catch (java.io.IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** With ZMS's defaults. */
    private static KafkaProducer<String, String> producer(Cluster cluster) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", cluster.bootstrap,
                "acks", "all",
                "retries", 0,
                "enable.idempotence", false,
                "max.in.flight.requests.per.connection", 1,
                "request.timeout.ms", 3000,
                "linger.ms", 0,
                "delivery.timeout.ms", 3000,
                "max.block.ms", 3000);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> consumer(Cluster cluster, String group) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", cluster.bootstrap,
                "group.id", group,
                "enable.auto.commit", false,
                "session.timeout.ms", 10000,
                "auto.offset.reset", "earliest");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static void pause(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private record Cluster(String name, String bootstrap) {}

    /** What a node says, kept up to date. */
    private static final class Route {
        private final CountDownLatch connected = new CountDownLatch(1);
        private final ZooKeeper zookeeper;
        private final String path;
        private final String registration;
        private volatile Cluster cluster;
        private volatile String topic;
        private volatile boolean isOpen = true;
        private boolean isRegistered;

        Route(String connect, String path, String name) throws Exception {
            this.path = path;
            this.zookeeper = new ZooKeeper(connect, 10_000, event -> {
                if (event.getState() == KeeperState.SyncConnected) {
                    connected.countDown();
                }
            });
            connected.await();
            read();
            int random = ThreadLocalRandom.current().nextInt(100_000);
            String node = String.join("||", "127.0.0.1", name, "2.0.0", LocalDateTime.now().toString(), "" + random);
            this.registration = path + "/" + node;
            setRegistered(true);
        }

        synchronized void setRegistered(boolean wanted) {
            if (wanted == isRegistered || !isOpen) {
                return;
            }
            try {
                if (wanted) {
                    zookeeper.create(registration, new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
                } else {
                    zookeeper.delete(registration, -1);
                }
            } catch (Exception error) {
                throw new IllegalStateException(error);
            }
            isRegistered = wanted;
        }

        private void changed(WatchedEvent event) {
            if (event.getType() == EventType.NodeDataChanged) {
                try {
                    read();
                } catch (Exception error) {
                    throw new IllegalStateException(error);
                }
            }
        }

        private void read() throws Exception {
            Properties entry = properties(zookeeper.getData(path, this::changed, null));
            String name = entry.getProperty("clusterName");
            Properties found = properties(zookeeper.getData("/zms/cluster/" + name, false, null));
            topic = entry.getProperty("bindingTopic");
            cluster = new Cluster(name, found.getProperty("bootAddr"));
        }

        private static Properties properties(byte[] data) throws Exception {
            Properties properties = new Properties();
            properties.load(new InputStreamReader(new ByteArrayInputStream(data), StandardCharsets.UTF_8));
            return properties;
        }

        /** As ZMS does it: the registration goes first, whatever is still in flight. */
        synchronized void leave() {
            setRegistered(false);
            isOpen = false;
        }

        boolean isOpen() {
            return isOpen;
        }

        Cluster cluster() {
            return cluster;
        }

        String topic() {
            return topic;
        }
    }
}
