import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.zip.CRC32;

/** The Java side of the driver protocol in harness/v5/driver.py. */
final class Commands {
    private static final int LONGEST_TEXT = 256;

    /** Runs one command, and adds the fields of its response. */
    interface Handler {
        void run(Command command, Map<String, Object> response) throws Exception;
    }

    /** One line of the input. */
    static final class Command {
        final String verb;
        private final Map<String, String> fields = new HashMap<>();

        Command(String line) {
            String[] words = line.split("\t");
            verb = words[0];
            for (int i = 1; i < words.length; i++) {
                String[] pair = words[i].split("=", 2);
                fields.put(pair[0], pair[1]);
            }
        }

        boolean has(String name) {
            return fields.containsKey(name);
        }

        String text(String name) {
            return fields.get(name);
        }

        long number(String name) {
            return Long.parseLong(text(name));
        }

        byte[] body() {
            byte[] text = text("body").getBytes(StandardCharsets.UTF_8);
            byte[] body = Arrays.copyOf(text, (int) number("size"));
            Arrays.fill(body, text.length, body.length, (byte) '.');
            return body;
        }

        Map<String, String> properties() {
            Map<String, String> properties = new TreeMap<>();
            fields.forEach((name, value) -> {
                if (name.startsWith("p.")) {
                    properties.put(name.substring(2), value);
                }
            });
            return properties;
        }
    }

    private Commands() {
    }

    /** Runs the commands of the standard input concurrently, and exits at its end. */
    static void serve(Handler handler) throws IOException {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Command command = new Command(line);
            threads.execute(() -> {
                Map<String, Object> response = new HashMap<>(Map.of("call", command.text("call")));
                try {
                    handler.run(command, response);
                } catch (Throwable failure) {
                    failure.printStackTrace();
                    response.put("error", causes(failure));
                }
                print("response", response);
            });
        }
        Runtime.getRuntime().halt(0);
    }

    private static String causes(Throwable failure) {
        Throwable cause = failure.getCause();
        return failure + (cause == null ? "" : ", caused by " + causes(cause));
    }

    /** The fields of a message's record that do not depend on the client's API. */
    static Map<String, Object> record(String client, byte[] body, Map<String, String> properties) {
        CRC32 crc = new CRC32();
        crc.update(body);
        Map<String, Object> fields = new TreeMap<>();
        fields.put("client", client);
        fields.put("body", body.length > LONGEST_TEXT
            ? body.length + ":" + crc.getValue() : new String(body, StandardCharsets.UTF_8));
        properties.forEach((name, value) -> fields.put("p." + name, value));
        return fields;
    }

    /** Lets a listener take its time, or never return for a message with the property `hang`. */
    static void dawdle(Command consumer, Map<String, String> properties) {
        try {
            boolean hangs = "True".equals(consumer.text("hangs")) && properties.containsKey("hang");
            long pause = consumer.has("pause") ? consumer.number("pause") : 0;
            Thread.sleep(hangs ? Long.MAX_VALUE : pause);
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
        }
    }

    /** Whether a listener is to report a failure. */
    static boolean fails(Map<String, String> properties, int attempt) {
        return attempt <= Integer.parseInt(properties.getOrDefault("failures", "0"));
    }

    static void print(String kind, Map<String, Object> fields) {
        List<Object> words = new ArrayList<>();
        fields.forEach((name, value) -> words.addAll(List.of(name, value == null ? "" : value)));
        Wire.say(kind, words.toArray());
    }
}
