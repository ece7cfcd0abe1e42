package plain;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.connect.cli.ConnectStandalone;

/** {@code BOOTSTRAP FILE}: runs Kafka Connect with the file sink "lake" until its standard input ends. */
public final class Sink {
    public static void main(String[] args) throws Exception {
        Path worker = Files.write(Path.of(args[1] + ".worker"), List.of(
                "bootstrap.servers=" + args[0],
                "key.converter=org.apache.kafka.connect.storage.StringConverter",
                "value.converter=org.apache.kafka.connect.storage.StringConverter",
                "offset.storage.file.filename=" + args[1] + ".offsets",
                "offset.flush.interval.ms=2000",
                "plugin.discovery=service_load",
                "listeners=http://127.0.0.1:0"));
        Path sink = Files.write(Path.of(args[1] + ".properties"),
                List.of("name=lake", "connector.class=FileStreamSink", "topics=orders", "file=" + args[1]));
        new Thread(() -> ConnectStandalone.main(new String[] {worker.toString(), sink.toString()})).start();
        System.in.readAllBytes();
        System.exit(0);
    }
}
