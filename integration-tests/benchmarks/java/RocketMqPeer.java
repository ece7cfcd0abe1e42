import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;

import com.sun.management.OperatingSystemMXBean;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * RocketMQ's Java client in the benchmark "rocketmq". It prints one sample as JSON.
 *
 * <p>Arguments: NAME_SERVER send|consume WARM_UP_TOPIC TOPIC MESSAGES. A group has the name of its topic.
 */
public final class RocketMqPeer {
    private static final int KEYS = 1024;
    /** The SDK's limit. */
    private static final int BATCH = 2048;
    private static final OperatingSystemMXBean SYSTEM =
            (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();

    private final String nameServer;
    private final String topic;
    private final long messages;
    private final AtomicLong done = new AtomicLong();
    private final CompletableFuture<String> sample = new CompletableFuture<>();
    private volatile long startWall;
    private volatile long startCpu;

    private RocketMqPeer(String nameServer, String topic, long messages) {
        this.nameServer = nameServer;
        this.topic = topic;
        this.messages = messages;
    }

    public static void main(String[] arguments) {
        try {
            long messages = Long.parseLong(arguments[4]);
            new RocketMqPeer(arguments[0], arguments[2], messages / 2).run(arguments[1]);
            System.out.println(new RocketMqPeer(arguments[0], arguments[3], messages).run(arguments[1]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private String run(String step) throws Exception {
        return step.equals("send") ? send() : consume();
    }

    /** The client neither batches by key nor orders asynchronous sends, so each queue has a thread that does both. */
    private String send() throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.setNamesrvAddr(nameServer);
        producer.setSendMsgTimeout(30_000);
        producer.start();
        List<MessageQueue> queues = new ArrayList<>(producer.fetchPublishMessageQueues(topic));
        Collections.sort(queues);
        List<BlockingQueue<List<Message>>> ready = new ArrayList<>();
        List<List<Message>> open = new ArrayList<>();
        for (MessageQueue queue : queues) {
            BlockingQueue<List<Message>> batches = new ArrayBlockingQueue<>(4);
            ready.add(batches);
            open.add(new ArrayList<>(BATCH));
            Thread sender = new Thread(() -> sendBatches(producer, queue, batches));
            sender.setDaemon(true);
            sender.start();
        }
        String[] keys = new String[KEYS];
        Arrays.setAll(keys, key -> "key-" + key);
        byte[] template = new byte[100];
        Arrays.fill(template, (byte) 'x');
        start();
        for (long number = 0; number < messages; number++) {
            String key = keys[(int) (number % KEYS)];
            int queue = Math.abs(key.hashCode() % queues.size());
            Message message = new Message(topic, ByteBuffer.wrap(template.clone()).putLong(number).array());
            message.setKeys(key);
            open.get(queue).add(message);
            if (open.get(queue).size() == BATCH) {
                ready.get(queue).put(open.set(queue, new ArrayList<>(BATCH)));
            }
        }
        for (int queue = 0; queue < queues.size(); queue++) {
            if (!open.get(queue).isEmpty()) {
                ready.get(queue).put(open.get(queue));
            }
        }
        String result = sample.get(240, TimeUnit.SECONDS);
        producer.shutdown();
        return result;
    }

    private void sendBatches(DefaultMQProducer producer, MessageQueue queue, BlockingQueue<List<Message>> batches) {
        try {
            while (true) {
                List<Message> batch = batches.take();
                while (!trySend(producer, queue, batch)) {
                    Thread.sleep(20);
                }
                count(batch.size());
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    /** Returns false if the broker was busy and has stored nothing, which the SDK retries too. */
    private static boolean trySend(DefaultMQProducer producer, MessageQueue queue, List<Message> batch)
            throws Exception {
        try {
            if (producer.send(batch, queue).getSendStatus() != SendStatus.SEND_OK) {
                throw new IllegalStateException("a batch was not acknowledged");
            }
            return true;
        } catch (MQBrokerException error) {
            if (error.getResponseCode() == 2) {
                return false;
            }
            throw error;
        }
    }

    /** Measures from the first message to the last. */
    private String consume() throws Exception {
        AtomicLongArray next = new AtomicLongArray(KEYS);
        for (int key = 0; key < KEYS; key++) {
            next.set(key, key);
        }
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic);
        consumer.setNamesrvAddr(nameServer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeMessageBatchMaxSize(32);
        // With the default of 1,000, the client pauses a queue for 50 ms whenever its handler falls behind.
        consumer.setPullThresholdForQueue(10_000);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerOrderly) (batch, context) -> {
            start();
            for (MessageExt message : batch) {
                long number = ByteBuffer.wrap(message.getBody()).getLong();
                if (next.getAndSet((int) (number % KEYS), number + KEYS) != number) {
                    sample.completeExceptionally(new IllegalStateException(number + " is out of order"));
                }
            }
            count(batch.size());
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        String result = sample.get(240, TimeUnit.SECONDS);
        consumer.shutdown();
        return result;
    }

    private void start() {
        if (startWall == 0) {
            startCpu = SYSTEM.getProcessCpuTime();
            startWall = System.nanoTime();
        }
    }

    private void count(int more) {
        if (done.addAndGet(more) == messages) {
            long wall = System.nanoTime() - startWall;
            long cpu = SYSTEM.getProcessCpuTime() - startCpu;
            sample.complete(String.format("{\"messages\":%d,\"wall_ns\":%d,\"cpu_ns\":%d}", messages, wall, cpu));
        }
    }
}
