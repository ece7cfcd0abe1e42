package zms;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.StringJoiner;

/** Appends events in the format that the Rust module {@code multiprocess::journal} reads. */
final class Journal {
    private final OutputStream file;

    Journal(String path) throws IOException {
        file = new FileOutputStream(path, true);
    }

    /** Writes a line in one call, so that a kill truncates at most one line. */
    void append(String event, long startNanos, Object... fields) {
        StringJoiner line = new StringJoiner(" ", event + " " + startNanos + " " + System.nanoTime() + " ", "\n");
        for (Object field : fields) {
            line.add(String.valueOf(field).replace('\n', ' '));
        }
        try {
            file.write(line.toString().getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
