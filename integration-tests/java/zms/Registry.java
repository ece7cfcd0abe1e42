package zms;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.LocalDateTime;
import java.util.Properties;
import java.util.concurrent.ThreadLocalRandom;

import org.I0Itec.zkclient.IZkDataListener;
import org.I0Itec.zkclient.ZkClient;
import org.I0Itec.zkclient.serialize.BytesPushThroughSerializer;

/** An unauthenticated ZooKeeper session. All listeners run on its single event thread. */
final class Registry implements AutoCloseable {
    static final String ADDRESS = "127.0.0.1";

    private static final int SESSION_TIMEOUT_MS = 20_000;
    private static final int CONNECT_TIMEOUT_MS = 60_000;

    private final ZkClient client;

    Registry(String connect) {
        client = new ZkClient(connect, SESSION_TIMEOUT_MS, CONNECT_TIMEOUT_MS, new BytesPushThroughSerializer());
    }

    static int randomId() {
        return ThreadLocalRandom.current().nextInt(100_000);
    }

    /** Decodes an entry as ISO 8859-1 properties, whatever its real format is. */
    Properties read(String path) {
        byte[] data = client.readData(path);
        Properties entry = new Properties();
        try {
            entry.load(new ByteArrayInputStream(data == null ? new byte[0] : data));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        return entry;
    }

    /** Replaces an entry without a version check. A new node is empty at first. */
    void overwrite(String path, byte[] data) {
        if (!client.exists(path)) {
            client.createPersistent(path, true);
        }
        client.writeData(path, data);
    }

    /**
     * Registers a client under its entry, and calls {@code restart} for each change that restarts a ZMS client.
     * Cluster entries are not watched, and the registration does not return after the session expires.
     */
    Registration register(Route route, String instance, Runnable restart) {
        IZkDataListener listener = new IZkDataListener() {
            @Override
            public void handleDataChange(String path, Object data) {
                if (route.restartsFor(Route.read(Registry.this, path))) {
                    restart.run();
                }
            }

            @Override
            public void handleDataDeleted(String path) {
                // The client keeps its last route.
            }
        };
        String node = "%s/%s||%s||1.0.0||%s||%d"
                .formatted(route.path(), ADDRESS, instance, LocalDateTime.now(), randomId());
        Service.stallBeforeRegistration();
        client.subscribeDataChanges(route.path(), listener);
        client.createEphemeral(node);
        return () -> {
            client.delete(node);
            client.unsubscribeDataChanges(route.path(), listener);
        };
    }

    @Override
    public void close() {
        client.close();
    }

    /** A client's ephemeral node and watch. */
    interface Registration {
        /** Deletes the node and ends the watch. Throws if the entry's ACL forbids the deletion. */
        void remove();
    }
}
