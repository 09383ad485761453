import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Sends and consumes with the API of RocketMQ 3. The harness renames the packages for that. */
public final class Old {
    private Old() {
    }

    public static void main(String[] args) throws Exception {
        Wire wire = new Wire(args);
        String topic = wire.text("topic");
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.setSendMsgTimeout(30_000);
        producer.start();
        for (String body : wire.text("bodies").split(",")) {
            // The client compresses a body of this size.
            String padded = body + " ".repeat(body.equals("large") ? 10_000 : 0);
            String tag = body.equals("unwanted") ? "other" : "wanted";
            Message message = new Message(topic, tag, padded.getBytes(StandardCharsets.UTF_8));
            if (body.equals("delayed")) {
                message.setDelayTimeLevel(1);
            }
            producer.send(message, (queues, sent, key) -> queues.get(0), "key");
        }
        DefaultMQPushConsumer concurrent = consumer(topic, "concurrent");
        concurrent.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            if (body(message).equals("retried") && message.getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            Wire.say("got", "body", body(message));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        concurrent.start();
        DefaultMQPushConsumer orderly = consumer(topic, "orderly");
        orderly.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            Wire.say("ordered", "body", body(messages.get(0)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        orderly.start();
        Wire.untilInputEnds().await();
        System.exit(0);
    }

    private static DefaultMQPushConsumer consumer(String topic, String kind) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic + "-" + kind);
        consumer.subscribe(topic, "wanted");
        return consumer;
    }

    private static String body(MessageExt message) {
        return new String(message.getBody(), StandardCharsets.UTF_8).trim();
    }
}
