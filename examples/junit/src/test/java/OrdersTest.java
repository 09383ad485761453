import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.junit.jupiter.api.Test;

/** Sends with the remoting client, and receives with the gRPC SDK. */
class OrdersTest {
    private static final Duration WAIT = Duration.ofSeconds(20);

    @Test
    void anOrderReachesBilling() throws Exception {
        try (RaftMq mq = new RaftMq("--topic", "orders", "--group", "billing")) {
            send(mq.address("namesrv"), "order 1");
            assertEquals("order 1", receive(mq.address("grpc")));
        }
    }

    static void send(String nameserver, String body) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("shop");
        producer.setNamesrvAddr(nameserver);
        producer.start();
        try {
            producer.send(new Message("orders", body.getBytes(UTF_8)), WAIT.toMillis());
        } finally {
            producer.shutdown();
        }
    }

    static String receive(String endpoint) throws Exception {
        ClientConfiguration config =
            ClientConfiguration.newBuilder().setEndpoints(endpoint).setRequestTimeout(WAIT).build();
        try (SimpleConsumer consumer = ClientServiceProvider.loadService()
                .newSimpleConsumerBuilder()
                .setClientConfiguration(config)
                .setConsumerGroup("billing")
                .setSubscriptionExpressions(Map.of("orders", FilterExpression.SUB_ALL))
                .setAwaitDuration(WAIT)
                .build()) {
            MessageView message = consumer.receive(1, WAIT).get(0);
            consumer.ack(message);
            return UTF_8.decode(message.getBody()).toString();
        }
    }
}
