import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;

/** Several broadcasting consumers of one group, each with a connection of its own. */
public final class Broadcast {
    private Broadcast() {
    }

    public static void main(String[] args) throws Exception {
        Wire wire = new Wire(args);
        String topic = wire.text("topic");
        for (int nth = 0; nth < wire.number("consumers", 1); nth++) {
            DefaultMQPushConsumer consumer = Quick.consumer(topic, topic);
            Portable.setMessageModel(consumer, true);
            consumer.setInstanceName("broadcast" + nth);
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(message -> Push.say("got", message));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
        }
        Wire.untilInputEnds().await();
        System.exit(0);
    }
}
