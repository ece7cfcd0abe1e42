import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

import com.sun.management.OperatingSystemMXBean;

import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Java's producer, sending as kafka-producer-perf-test does: from one thread, with a callback for each record:
 * {@code BOOTSTRAP TOPIC GROUP SIZE MESSAGES SETTING=VALUE...}. It sends the messages twice and measures the
 * second time, so that the optimising compiler has finished. Prints one line of JSON.
 */
public final class ProducerPeer {
    private static final OperatingSystemMXBean SYSTEM =
            (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();

    public static void main(String[] args) throws Exception {
        int size = Integer.parseInt(args[3]);
        long messages = Long.parseLong(args[4]);
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", args[0]);
        for (String setting : Arrays.asList(args).subList(5, args.length)) {
            settings.put(setting.split("=")[0], setting.split("=")[1]);
        }
        try (var producer = new KafkaProducer<byte[], byte[]>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            send(producer, args[1], size, messages);
            long wall = System.nanoTime();
            long cpu = SYSTEM.getProcessCpuTime();
            send(producer, args[1], size, messages);
            System.out.printf("{\"messages\":%d,\"wall_ns\":%d,\"cpu_ns\":%d,\"peak_bytes\":%d}%n", messages,
                    System.nanoTime() - wall, SYSTEM.getProcessCpuTime() - cpu, Account.peak());
        }
        System.exit(0);
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, int size, long messages)
            throws Exception {
        var outstanding = new AtomicLong(messages);
        var over = new CountDownLatch(1);
        Callback callback = (metadata, error) -> {
            if (error != null) {
                error.printStackTrace();
                System.exit(1);
            }
            if (outstanding.decrementAndGet() == 0) {
                over.countDown();
            }
        };
        for (long number = 0; number < messages; number++) {
            // A value of its own for each, as on our side.
            byte[] payload = new byte[size];
            ByteBuffer.wrap(payload).putLong(number);
            producer.send(new ProducerRecord<>(topic, payload), callback);
        }
        if (!over.await(120, TimeUnit.SECONDS)) {
            throw new IllegalStateException(outstanding.get() + " of " + messages + " records without a report");
        }
    }
}
