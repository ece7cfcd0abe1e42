package zms;

import java.io.IOException;
import java.io.OutputStream;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * A stand-in for a service that uses ZMS's Java client.
 *
 * <p>Usage: {@code produce CONNECT TOPIC JOURNAL} with the system properties {@code name} and {@code rate}, or
 * {@code consume CONNECT GROUP JOURNAL} with {@code ordered} and {@code diesAtRestart}. The service prints
 * {@code ready} once it has started, and exits when its standard input ends.
 */
public final class Service {
    private Service() { }

    public static void main(String[] args) throws IOException, InterruptedException {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Journal journal = new Journal(args[3]);
        try (Registry registry = new Registry(args[1])) {
            if (args[0].equals("produce")) {
                produce(new Producer(registry, args[2], journal));
            } else {
                Consumer consumer = new Consumer(registry, args[2], journal);
                awaitEndOfInput();
                consumer.close();
            }
        }
        System.exit(0);
    }

    /** Blocks the registry's event thread for up to a second, as ZMS does in every restart. */
    static void sleepAfterShutdown() {
        try {
            Thread.sleep(ThreadLocalRandom.current().nextInt(1000));
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }

    private static void produce(Producer producer) throws IOException, InterruptedException {
        String name = System.getProperty("name");
        long interval = TimeUnit.SECONDS.toNanos(1) / Integer.getInteger("rate");
        AtomicLong sent = new AtomicLong();
        ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor();
        clock.scheduleAtFixedRate(() -> producer.send(name, sent.getAndIncrement()), 0, interval, TimeUnit.NANOSECONDS);
        awaitEndOfInput();
        clock.shutdown();
        clock.awaitTermination(1, TimeUnit.MINUTES);
        producer.close();
    }

    private static void awaitEndOfInput() throws IOException {
        System.out.println("ready");
        System.in.transferTo(OutputStream.nullOutputStream());
    }
}
