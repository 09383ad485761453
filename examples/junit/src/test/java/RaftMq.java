import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;

/** A {@code raftmq standalone} on free ports. Copy this class into your tests. */
final class RaftMq implements AutoCloseable {
    private final Process process;
    private final String readyLine;

    /** Returns once the broker accepts messages. */
    RaftMq(String... options) throws IOException {
        List<String> command = new ArrayList<>(List.of("raftmq", "standalone", "--port", "0"));
        command.addAll(List.of(options));
        ProcessBuilder builder = new ProcessBuilder(command);
        process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        InputStreamReader output = new InputStreamReader(process.getInputStream(), UTF_8);
        readyLine = new BufferedReader(output).readLine();
        if (readyLine == null) {
            throw new IOException("raftmq has exited; the reason is on standard error");
        }
    }

    /** The address of {@code namesrv}, {@code broker} or {@code grpc}. */
    String address(String name) {
        for (String word : readyLine.split(" ")) {
            if (word.startsWith(name + "=")) {
                return word.substring(name.length() + 1);
            }
        }
        throw new IllegalArgumentException(name + " is not in: " + readyLine);
    }

    @Override
    public void close() throws InterruptedException {
        process.destroy();
        process.waitFor();
    }
}
