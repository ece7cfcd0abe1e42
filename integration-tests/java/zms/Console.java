package zms;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;

/**
 * A stand-in for the registry writes of ZMS's console. It replaces a whole entry with the keys that ZMS knows, and
 * writes {@code null} for an absent value.
 *
 * <p>Usage: {@code save|edit CONNECT KIND NAME [KEY=VALUE ...]}. {@code save} writes the given values, as the console
 * does from its database. {@code edit} reads the entry first, as a move or a gray release does.
 */
public final class Console {
    private static final Map<String, List<String>> KEYS = Map.of(
            "cluster", List.of("bootAddr", "brokerType", "serverIps"),
            "topic", List.of("clusterName", "type", "gatedIps", "gatedCluster"),
            "consumergroup", List.of("clusterName", "type", "bindingTopic", "broadcast", "consumeFrom", "suspend",
                    "gatedIps", "gatedCluster"));

    private Console() { }

    public static void main(String[] args) {
        // The chroot becomes part of the path, so that the first write creates it.
        String[] connect = args[1].split("(?=/)", 2);
        String kind = args[2];
        String path = (connect.length == 2 ? connect[1] : "") + "/zms/" + kind + "/" + args[3];
        try (Registry registry = new Registry(connect[0])) {
            Properties values = args[0].equals("edit") ? registry.read(path) : new Properties();
            values.put("type", kind);
            for (String argument : List.of(args).subList(4, args.length)) {
                String[] pair = argument.split("=", 2);
                values.put(pair[0], pair[1]);
            }
            String text = KEYS.get(kind).stream()
                    .map(key -> key + "=" + values.getProperty(key, key.startsWith("gated") ? "" : "null"))
                    .collect(Collectors.joining("\n"));
            registry.overwrite(path, text.getBytes(StandardCharsets.UTF_8));
        }
    }
}
