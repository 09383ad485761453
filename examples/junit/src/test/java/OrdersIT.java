import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

/** {@link OrdersTest} with the broker in a container. */
class OrdersIT {
    private static final String IMAGE = System.getProperty("image", "raftmq:latest");

    @Test
    void anOrderReachesBilling() throws Exception {
        try (var mq = new RaftMqContainer(IMAGE, "--topic", "orders", "--group", "billing")) {
            mq.start();
            OrdersTest.send(mq.nameserver(), "order 1");
            assertEquals("order 1", OrdersTest.receive(mq.grpcEndpoint()));
        }
    }
}
