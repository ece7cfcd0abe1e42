package zms;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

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

    /**
     * Waits until the file in the property {@code stallWhile} is deleted. ZMS's client has the same gap between reading
     * its route and watching it, for as long as it takes to open its broker client.
     */
    static void stallBeforeRegistration() {
        File file = new File(System.getProperty("stallWhile", ""));
        if (file.isFile()) {
            System.out.println("ready");
            while (file.isFile()) {
                LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(10));
            }
        }
    }

    private static void produce(Producer producer) throws IOException, InterruptedException {
        String name = System.getProperty("name");
        long interval = TimeUnit.SECONDS.toNanos(1) / Integer.getInteger("rate");
        AtomicLong sent = new AtomicLong();
        if (!System.getProperty("stallWhile", "").isEmpty()) {
            producer.send(name, sent.getAndIncrement());
        }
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
