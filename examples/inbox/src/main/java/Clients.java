import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** RocketMQ's clients, which find the nameserver in NAMESRV_ADDR. */
final class Clients {
    static final String DEDUP_KEY = "DEDUP_KEY";
    private static final int SEND_ATTEMPTS = 100;

    private Clients() {
    }

    /** What identifies a message in all its deliveries. An offset does not: retries are copies. */
    static String key(MessageExt message) {
        String key = message.getUserProperty(DEDUP_KEY);
        return key == null || key.isBlank() ? message.getMsgId() : key;
    }

    static DefaultMQProducer producer(String group) throws MQClientException {
        DefaultMQProducer producer = new DefaultMQProducer(group);
        producer.start();
        return producer;
    }

    /** A failed send may have been stored. With a key, it is safe to repeat it. */
    static void send(DefaultMQProducer producer, String topic, String key, byte[] body) {
        Message message = new Message(topic, body);
        message.putUserProperty(DEDUP_KEY, key);
        for (int attempt = 1; ; attempt++) {
            try {
                Thread.sleep(attempt == 1 ? 0 : 100);
                producer.send(message);
                return;
            } catch (Exception failure) {
                if (attempt == SEND_ATTEMPTS) {
                    throw new IllegalStateException("cannot send " + key, failure);
                }
            }
        }
    }

    /** Acknowledges a message when the handler has returned. If it throws, a retry follows. */
    static void consume(String group, Consumer<MessageExt> handler, String... topics)
        throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeThreadMin(4);
        consumer.setPersistConsumerOffsetInterval(1000);
        for (String topic : topics) {
            consumer.subscribe(topic, "*");
        }
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(handler);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }
}
