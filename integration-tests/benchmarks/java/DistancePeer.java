import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Vector;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Java's producer: {@code BOOTSTRAP DIRECT RATE CALLERS QUIET_TOPIC BUSY_TOPIC...}. It has its defaults, unless
 * the system property {@code linger} is a number of milliseconds.
 * Prints a line when the measurement begins and when it ends, and then the times to the acknowledgements.
 */
public final class DistancePeer {
    private static final int RISE_SECONDS = 3;
    private static final int MEASURED_SECONDS = 5;
    /** Lets the optimising compiler finish the send path, so that it does not compete with the load. */
    private static final int WARM_UP_SECONDS = 15;
    private static final int KEYS = 5000;

    public static void main(String[] args) throws Exception {
        int rate = Integer.parseInt(args[2]);
        int callers = Integer.parseInt(args[3]);
        Semaphore idleCallers = new Semaphore(callers);
        List<String> topics = Arrays.asList(args).subList(4, args.length);
        warmUp(args[1], topics);
        List<Long> busy = new Vector<>();
        List<Long> quiet = new Vector<>();
        List<Long> early = new Vector<>();
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[0]));
        if (Integer.getInteger("linger") != null) {
            settings.put("linger.ms", Integer.getInteger("linger"));
        }
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            for (String topic : topics) {
                producer.send(record(topic, 0)).get();
            }
            long start = System.nanoTime();
            boolean hasBegun = false;
            for (int number = 0; ; number++) {
                long due = TimeUnit.SECONDS.toNanos(number) / rate;
                if (callers == 0) {
                    LockSupport.parkNanos(start + due - System.nanoTime());
                } else {
                    idleCallers.acquire();
                    due = System.nanoTime() - start;
                }
                if (due >= TimeUnit.SECONDS.toNanos(RISE_SECONDS + MEASURED_SECONDS)) {
                    break;
                }
                if (due >= TimeUnit.SECONDS.toNanos(RISE_SECONDS) && !hasBegun) {
                    hasBegun = true;
                    System.out.println("began");
                }
                boolean isQuiet = number % (rate / 10) == 0;
                boolean isMeasured = hasBegun;
                var record = record(topics.get(isQuiet ? 0 : 1 + number % (topics.size() - 1)), number);
                long sent = System.nanoTime();
                producer.send(record, (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                    if (isMeasured) {
                        (isQuiet ? quiet : busy).add(System.nanoTime() - sent);
                    } else if (!isQuiet) {
                        early.add(System.nanoTime() - sent);
                    }
                    idleCallers.release();
                });
            }
            System.out.println("ended");
            producer.flush();
            double perSecond = (double) (busy.size() + quiet.size()) / MEASURED_SECONDS;
            System.out.println(List.of(millis(busy, 50), millis(busy, 99), millis(quiet, 50), millis(quiet, 99),
                    millis(early, 50), millis(early, 99), perSecond));
            System.in.readAllBytes();
        }
    }

    /** Gives the JIT compiler many small requests, through the broker's listener without a delay. */
    private static void warmUp(String bootstrap, List<String> topics) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 0);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WARM_UP_SECONDS);
            for (int number = 0; System.nanoTime() < end; number++) {
                producer.send(record(topics.get(number % topics.size()), number), (metadata, error) -> { });
                if (number % 4 == 0) {
                    producer.flush();
                }
            }
        }
    }

    private static ProducerRecord<String, byte[]> record(String topic, int number) {
        return new ProducerRecord<>(topic, "customer-" + number % KEYS, new byte[600]);
    }

    /** The percentile by the nearest rank. */
    private static double millis(List<Long> times, int percent) {
        times.sort(null);
        return times.get((times.size() * percent + 99) / 100 - 1) / 1e6;
    }
}
