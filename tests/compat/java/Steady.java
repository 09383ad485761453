import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** An application with default settings: a producer, two concurrent and two orderly consumers. */
public final class Steady {
    private static final int PAUSE_MS = 50;

    private Steady() {
    }

    public static void main(String[] args) throws Exception {
        String topic = new Wire(args).text("topic");
        for (int nth = 0; nth < 2; nth++) {
            consume(topic, "concurrent", nth);
            consume(topic, "orderly", nth);
        }
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.start();
        CountDownLatch end = Wire.untilInputEnds();
        for (int number = 0; !end.await(PAUSE_MS, TimeUnit.MILLISECONDS); number++) {
            byte[] body = Integer.toString(number).getBytes(StandardCharsets.UTF_8);
            try {
                producer.send(new Message(topic, body));
                Wire.say("sent", "body", number, "at", System.currentTimeMillis());
            } catch (Exception failure) {
                Wire.say("failed", "body", number, "at", System.currentTimeMillis());
            }
        }
        System.exit(0);
    }

    private static void consume(String topic, String mode, int nth) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic + "-" + mode);
        consumer.subscribe(topic, "*");
        if (mode.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                report(mode, nth, messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                report(mode, nth, messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
    }

    private static void report(String mode, int nth, List<MessageExt> messages) {
        for (MessageExt message : messages) {
            Wire.say(mode, "body", new String(message.getBody(), StandardCharsets.UTF_8),
                "consumer", nth, "queue", message.getQueueId(),
                "offset", message.getQueueOffset(), "at", System.currentTimeMillis());
        }
    }
}
