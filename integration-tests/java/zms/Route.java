package zms;

import java.util.Locale;
import java.util.Objects;
import java.util.Properties;
import java.util.stream.Stream;

/** A topic or group entry with its clusters. {@code gated} is null unless a gray release includes this host. */
record Route(String path, Properties entry, Cluster home, Cluster gated) {
    static Route read(Registry registry, String path) {
        Properties entry = registry.read(path);
        Cluster home = Cluster.read(registry, entry.getProperty("clusterName"));
        String gatedName = entry.getProperty("gatedCluster", "");
        Cluster gated = gatedName.isBlank() ? null : Cluster.read(registry, gatedName);
        // ZMS matches a substring, not a whole address.
        boolean isGated = entry.getProperty("gatedIps", "").contains(Registry.ADDRESS);
        return new Route(path, entry, home, isGated ? gated : null);
    }

    Cluster cluster() {
        return gated == null ? home : gated;
    }

    String name() {
        return path.substring(path.lastIndexOf('/') + 1);
    }

    /** Returns the Kafka settings that producers and consumers share. Throws for a cluster entry in JSON. */
    Properties clientConfig() {
        Properties config = new Properties();
        config.put("bootstrap.servers", cluster().bootstrap());
        config.put("client.id", name() + "--" + Registry.ADDRESS + "--" + Registry.randomId());
        return config;
    }

    /** Compares values as text, so an absent key differs from {@code false}. Ignores a change of broker type. */
    boolean restartsFor(Route next) {
        boolean groupChanged = Stream.of("bindingTopic", "consumeFrom", "broadcast")
                .anyMatch(key -> !Objects.equals(entry.get(key), next.entry.get(key)));
        boolean gatingChanged = (gated == null) != (next.gated == null);
        return home.type().equals(next.home.type()) && (groupChanged || gatingChanged || !home.equals(next.home));
    }

    /** A cluster entry. */
    record Cluster(String name, String bootstrap, String type, String serverIps) {
        static Cluster read(Registry registry, String name) {
            Properties entry = registry.read("/zms/cluster/" + name);
            if (entry.isEmpty()) {
                throw new IllegalStateException("the entry of cluster " + name + " is empty");
            }
            String type = entry.getProperty("brokerType", "").toLowerCase(Locale.ROOT);
            return new Cluster(name, entry.getProperty("bootAddr"), type, entry.getProperty("serverIps"));
        }
    }
}
