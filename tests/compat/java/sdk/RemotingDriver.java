import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;

/** Drives the remoting client. With {@code assigned}, the broker decides between pull and pop. */
public final class RemotingDriver {
    private static final Map<String, DefaultMQProducer> PRODUCERS = new ConcurrentHashMap<>();
    private static final Map<String, DefaultMQPushConsumer> CONSUMERS = new ConcurrentHashMap<>();

    private RemotingDriver() {
    }

    public static void main(String[] args) throws Exception {
        // Consumers would ask for their assignment only every 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        Commands.serve(RemotingDriver::run);
    }

    private static void run(Commands.Command command, Map<String, Object> response)
        throws Exception {
        String name = command.text("client");
        switch (command.verb) {
            case "producer":
                PRODUCERS.put(name, producer(name, command));
                break;
            case "push":
                CONSUMERS.put(name, consumer(name, command));
                break;
            case "send":
                response.put("id", send(PRODUCERS.get(name), command).getMsgId());
                break;
            case "close":
                if (PRODUCERS.containsKey(name)) {
                    PRODUCERS.get(name).shutdown();
                } else {
                    CONSUMERS.get(name).shutdown();
                }
                break;
            default:
                throw new IllegalArgumentException("unknown command " + command.verb);
        }
    }

    private static DefaultMQProducer producer(String name, Commands.Command command)
        throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(name);
        producer.setInstanceName(name);
        producer.setSendMsgTimeout((int) command.number("timeout") * 1000);
        producer.setMqClientApiTimeout(producer.getSendMsgTimeout());
        if (command.has("compression")) {
            producer.setCompressType(CompressionType.of(command.text("compression")));
        }
        producer.start();
        return producer;
    }

    private static DefaultMQPushConsumer consumer(String name, Commands.Command command)
        throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(command.text("group"));
        consumer.setInstanceName(name);
        consumer.setMqClientApiTimeout((int) command.number("timeout") * 1000);
        consumer.setHeartbeatBrokerInterval(3000);
        consumer.setClientRebalance(!command.has("assigned"));
        consumer.setPopInvisibleTime(10_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(command.text("topic"), command.has("sql")
            ? MessageSelector.bySql(command.text("sql"))
            : MessageSelector.byTag(command.text("tags")));
        consumer.registerMessageListener(
            (MessageListenerConcurrently) (messages, context) -> consume(name, messages.get(0)));
        consumer.start();
        return consumer;
    }

    private static ConsumeConcurrentlyStatus consume(String client, MessageExt message) {
        Map<String, Object> fields =
            Commands.record(client, message.getBody(), message.getProperties());
        int attempt = message.getReconsumeTimes() + 1;
        fields.put("id", message.getMsgId());
        fields.put("topic", message.getTopic());
        fields.put("tag", message.getTags());
        fields.put("keys", message.getKeys());
        fields.put("group", message.getProperty(MessageConst.PROPERTY_SHARDING_KEY));
        fields.put("due", message.getProperty(MessageConst.PROPERTY_TIMER_DELIVER_MS));
        fields.put("attempt", attempt);
        fields.put("mode", fields.containsKey("p.POP_CK") ? "POP" : "PULL");
        Commands.print("got", fields);
        return Commands.fails(message.getProperties(), attempt)
            ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
    }

    private static SendResult send(DefaultMQProducer producer, Commands.Command command)
        throws Exception {
        Message message = new Message(command.text("topic"), command.text("tag"),
            command.text("keys"), command.body());
        command.properties().forEach(message::putUserProperty);
        if (command.has("group")) {
            message.putUserProperty(MessageConst.PROPERTY_SHARDING_KEY, command.text("group"));
        }
        if (command.has("due")) {
            message.setDeliverTimeMs(command.number("due"));
        }
        SendResult result = producer.send(message);
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException(result.toString());
        }
        return result;
    }
}
