import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.client.producer.DefaultMQProducer;

/** Sends payment n, of n cents to account n % 10, for n from 1 to its argument. */
public final class Payments {
    private Payments() {
    }

    /** It saves no progress. After a crash it begins again, and the broker drops what it has. */
    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = Clients.producer("payments");
        for (int n = 1; n <= Integer.parseInt(args[0]); n++) {
            Clients.send(producer, "payments", "payment-" + n, (n % 10 + " " + n).getBytes(UTF_8));
            Thread.sleep(5);
        }
        producer.shutdown();
    }
}
