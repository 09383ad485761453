import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.client.producer.DefaultMQProducer;

/** Consume, transform, produce: each payment earns its account one point. */
public final class Rewards {
    private static final String GROUP = "rewards";

    private Rewards() {
    }

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = Clients.producer("points");
        Clients.consume(GROUP, payment -> {
            String account = new String(payment.getBody(), UTF_8).split(" ")[0];
            // A redelivered input derives the same key, so it adds no output. The number at the end
            // tells several outputs of one input apart.
            String key = GROUP + "/" + Clients.key(payment) + "/0";
            Clients.send(producer, "points", key, (account + " 1").getBytes(UTF_8));
        }, "payments");
    }
}
