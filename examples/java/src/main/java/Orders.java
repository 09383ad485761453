import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Sends a message with the remoting client, and consumes until it arrives. */
public class Orders {
    public static void main(String[] args) throws Exception {
        String nameserver = System.getenv().getOrDefault("NAMESRV_ADDR", "127.0.0.1:9876");

        DefaultMQProducer producer = new DefaultMQProducer("shop");
        producer.setNamesrvAddr(nameserver);
        producer.start();
        Message order = new Message("orders", "hello from Java".getBytes(UTF_8));
        String id;
        try {
            id = producer.send(order).getMsgId();
        } finally {
            // The producer's threads would keep the program from exiting after a failed send.
            producer.shutdown();
        }
        System.out.println("sent " + id);

        CountDownLatch arrived = new CountDownLatch(1);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("billing-java");
        consumer.setNamesrvAddr(nameserver);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        // Lets a running listener finish at shutdown, so that its offset is committed.
        consumer.setAwaitTerminationMillisWhenShutdown(5000);
        consumer.subscribe("orders", "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt message : messages) {
                String body = new String(message.getBody(), UTF_8);
                System.out.println("received " + message.getMsgId() + " " + body);
                if (message.getMsgId().equals(id)) {
                    arrived.countDown();
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();

        arrived.await();
        consumer.shutdown();
    }
}
