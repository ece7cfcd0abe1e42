package rocketmq;

import java.io.PrintStream;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.List;

import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * RocketMQ's Java client, used as ZMS uses it. Its output lines start with "peer" and have tab-separated fields.
 *
 * <p>Arguments: NAME_SERVER TOPIC produce COUNT, or NAME_SERVER TOPIC consume GROUP orderly|concurrent|failing.
 */
public final class Peer {
    private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

    private Peer() {
    }

    public static void main(String[] arguments) throws Exception {
        // The client's threads would keep the process alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        if (arguments[2].equals("produce")) {
            produce(arguments[0], arguments[1], Integer.parseInt(arguments[3]));
        } else {
            consume(arguments[0], arguments[1], arguments[3], arguments[4]);
        }
        System.exit(0);
    }

    /** The first request can take longer than its default timeout of 3 s, which version 4.1 cannot change. */
    private static void configure(ClientConfig client, String nameServer) throws ReflectiveOperationException {
        client.setNamesrvAddr(nameServer);
        for (Method method : ClientConfig.class.getMethods()) {
            if (method.getName().equals("setMqClientApiTimeout")) {
                method.invoke(client, 30_000);
            }
        }
    }

    /** Opens the connection to the name server, because a send does not repeat a lookup that has timed out. */
    private static void fetchRoute(DefaultMQProducer producer, String topic) throws MQClientException {
        for (int attempt = 1; ; attempt++) {
            try {
                producer.fetchPublishMessageQueues(topic);
                return;
            } catch (MQClientException error) {
                if (attempt == 10) {
                    throw error;
                }
            }
        }
    }

    /** Every tenth body is large enough to be compressed. */
    private static void produce(String nameServer, String topic, int count) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("peer");
        configure(producer, nameServer);
        producer.setSendMsgTimeout(30_000);
        producer.start();
        fetchRoute(producer, topic);
        for (int number = 0; number < count; number++) {
            String key = (number % 2 == 0 ? "customer-" : "\u5ba2\u6237-\ud83d\ude00-") + number;
            String body = number % 10 == 0 ? "x".repeat(100_000) : "java";
            Message message = new Message(topic, "paid", key, body.getBytes(StandardCharsets.UTF_8));
            message.putUserProperty("trace", "7f");
            producer.send(message, (queues, sent, id) -> queues.get(Math.abs(id.hashCode() % queues.size())), key);
        }
        producer.shutdown();
    }

    /** Runs until standard input ends. A failing consumer returns every new message to the broker for a retry. */
    private static void consume(String nameServer, String topic, String group, String listener) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        configure(consumer, nameServer);
        consumer.setPollNameServerInterval(1000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "paid");
        if (listener.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                print(messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                if (listener.equals("failing") && messages.get(0).getReconsumeTimes() == 0) {
                    context.setDelayLevelWhenNextConsume(1);
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                }
                print(messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
        System.in.readAllBytes();
        consumer.shutdown();
    }

    private static void print(List<MessageExt> messages) {
        for (MessageExt message : messages) {
            String body = new String(message.getBody(), StandardCharsets.UTF_8);
            String trace = message.getUserProperty("trace");
            String now = Long.toString(System.currentTimeMillis());
            OUT.println(String.join("\t", "peer", body, message.getKeys(), message.getTags(), trace, now));
        }
    }
}
