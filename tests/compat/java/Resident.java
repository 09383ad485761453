import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.channels.Channels;
import java.nio.channels.Pipe;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * Runs drivers one after another, because loading the client costs more than most drivers do.
 * An input line holds a nameserver, a driver and its arguments, separated by tabs. An empty line
 * closes the driver's input. Prints {@code @idle} when the driver has returned.
 */
public final class Resident {
    private Resident() {
    }

    public static void main(String[] args) throws IOException {
        BufferedReader commands =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        Pipe input = Pipe.open();
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            input.sink().close();
            if (!line.isEmpty()) {
                input.source().close();
                input = Pipe.open();
                System.setIn(Channels.newInputStream(input.source()));
                String[] words = line.split("\t", -1);
                new Thread(() -> run(words), words[1]).start();
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(String[] words) {
        System.setProperty("rocketmq.namesrv.addr", words[0]);
        Object arguments = Arrays.copyOfRange(words, 2, words.length);
        try {
            Class.forName(words[1]).getMethod("main", String[].class).invoke(null, arguments);
        } catch (ReflectiveOperationException | LinkageError failure) {
            // The driver's clients may still be running, so this JVM cannot be reused.
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Wire.say("idle");
    }
}
