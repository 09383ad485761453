import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Drives the remoting client. With {@code assigned}, the broker decides between pull and pop.
 * Methods that 4.x lacks are called by reflection.
 */
public final class RemotingDriver {
    private static final String SHARDING_KEY = "__SHARDINGKEY";
    private static final String DELIVERY_TIME = "TIMER_DELIVER_MS";
    private static final Map<String, DefaultMQProducer> PRODUCERS = new ConcurrentHashMap<>();
    private static final Map<String, DefaultMQPushConsumer> CONSUMERS = new ConcurrentHashMap<>();

    private RemotingDriver() {
    }

    public static void main(String[] args) throws Exception {
        // Consumers would ask for their assignment only every 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        Commands.serve(RemotingDriver::run);
    }

    static void run(Commands.Command command, Map<String, Object> response) throws Exception {
        String name = command.text("client");
        switch (command.verb) {
            case "producer":
                PRODUCERS.put(name, producer(name, command));
                break;
            case "push":
                CONSUMERS.put(name, consumer(name, command));
                break;
            case "send":
                SendResult sent = send(PRODUCERS.get(name), command);
                response.put("id", sent.getMsgId());
                response.put("offsetId", sent.getOffsetMsgId());
                response.put("queue", sent.getMessageQueue().getQueueId());
                response.put("offset", sent.getQueueOffset());
                break;
            case "request":
                byte[] reply = PRODUCERS.get(name).request(message(command), 10_000).getBody();
                response.put("reply", new String(reply, StandardCharsets.UTF_8));
                break;
            case "suspend":
                CONSUMERS.get(name).suspend();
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

    static RPCHook signer(Commands.Command command) {
        return !command.has("user") ? null : new AclClientRPCHook(
            new SessionCredentials(command.text("user"), command.text("password")));
    }

    static void configure(ClientConfig client, Commands.Command command) {
        client.setInstanceName(command.text(command.has("instance") ? "instance" : "client"));
        client.setMqClientApiTimeout((int) command.number("timeout") * 1000);
        if (command.has("eager")) {
            client.setPollNameServerInterval(1000);
            client.setHeartbeatBrokerInterval(1000);
        }
    }

    private static DefaultMQProducer producer(String name, Commands.Command command)
        throws Exception {
        TransactionMQProducer producer =
            new TransactionMQProducer(null, name, signer(command), command.has("trace"), null);
        configure(producer, command);
        producer.setTransactionListener(new Outcomes(name));
        producer.setSendMsgTimeout((int) command.number("timeout") * 1000);
        if (command.has("compression")) {
            DefaultMQProducer.class.getMethod("setCompressType", CompressionType.class)
                .invoke(producer, CompressionType.of(command.text("compression")));
        }
        producer.start();
        return producer;
    }

    private static DefaultMQPushConsumer consumer(String name, Commands.Command command)
        throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(command.text("group"),
            signer(command), new AllocateMessageQueueAveragely(), command.has("trace"), null);
        consumer.setHeartbeatBrokerInterval(3000);
        configure(consumer, command);
        if (command.has("assigned")) {
            Class<?> type = DefaultMQPushConsumer.class;
            type.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            type.getMethod("setPopInvisibleTime", long.class).invoke(consumer, 10_000);
        }
        if (!command.has("latest")) {
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        }
        if (command.has("queues")) {
            consumer.setAllocateMessageQueueStrategy(new OneQueue((int) command.number("queues")));
        }
        if (command.has("threads")) {
            consumer.setConsumeThreadMin((int) command.number("threads"));
            consumer.setConsumeThreadMax((int) command.number("threads"));
        }
        if (command.has("retries")) {
            consumer.setMaxReconsumeTimes((int) command.number("retries"));
        }
        consumer.subscribe(command.text("topic"), command.has("sql")
            ? MessageSelector.bySql(command.text("sql"))
            : MessageSelector.byTag(command.text("tags")));
        if (command.has("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                consume(name, messages.get(0)) ? ConsumeOrderlyStatus.SUCCESS
                    : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else if (command.has("replier")) {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                reply(PRODUCERS.get(command.text("replier")), messages.get(0)));
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                boolean succeeds = consume(name, messages.get(0));
                Commands.dawdle(command, messages.get(0).getProperties());
                return succeeds ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER;
            });
        }
        consumer.start();
        return consumer;
    }

    private static ConsumeConcurrentlyStatus reply(DefaultMQProducer producer, MessageExt request) {
        try {
            producer.send(MessageUtil.createReplyMessage(request, request.getBody()));
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
    }

    /** Returns whether the listener is to report success. */
    static boolean consume(String client, MessageExt message) {
        Map<String, Object> fields =
            Commands.record(client, message.getBody(), message.getProperties());
        int attempt = message.getReconsumeTimes() + 1;
        fields.put("id", message.getMsgId());
        fields.put("topic", message.getTopic());
        fields.put("tag", message.getTags());
        fields.put("keys", message.getKeys());
        fields.put("group", message.getProperty(SHARDING_KEY));
        fields.put("due", message.getProperty(DELIVERY_TIME));
        fields.put("queue", message.getQueueId());
        fields.put("offset", message.getQueueOffset());
        fields.put("attempt", attempt);
        fields.put("mode", fields.containsKey("p.POP_CK") ? "POP" : "PULL");
        Commands.print("got", fields);
        return !Commands.fails(message.getProperties(), attempt);
    }

    private static Message message(Commands.Command command) throws Exception {
        Message message = new Message(command.text("topic"), command.text("tag"),
            command.text("keys"), command.body());
        command.properties().forEach(message::putUserProperty);
        if (command.has("group")) {
            message.putUserProperty(SHARDING_KEY, command.text("group"));
        }
        if (command.has("level")) {
            message.setDelayTimeLevel((int) command.number("level"));
        }
        if (command.has("due")) {
            Message.class.getMethod("setDeliverTimeMs", long.class)
                .invoke(message, command.number("due"));
        }
        return message;
    }

    private static SendResult send(DefaultMQProducer producer, Commands.Command command)
        throws Exception {
        Message message = message(command);
        SendResult result;
        if (command.has("transaction")) {
            result = producer.sendMessageInTransaction(message, command.text("transaction"));
        } else if (command.has("group")) {
            result = producer.send(message, new SelectMessageQueueByHash(), command.text("group"));
        } else if (command.has("copies")) {
            List<Message> batch = new ArrayList<>();
            while (batch.size() < command.number("copies")) {
                batch.add(message(command));
            }
            result = producer.send(batch);
        } else {
            result = producer.send(message);
        }
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException(result.toString());
        }
        return result;
    }

    /** Takes the queue with one ID, whatever the other consumers do. */
    private static final class OneQueue extends AllocateMessageQueueAveragely {
        private final int id;

        OneQueue(int id) {
            this.id = id;
        }

        @Override
        public List<MessageQueue> allocate(String group, String client, List<MessageQueue> all,
            List<String> clients) {
            List<MessageQueue> own = new ArrayList<>(all);
            own.removeIf(queue -> queue.getQueueId() != id);
            return own;
        }
    }

    private static final class Outcomes implements TransactionListener {
        private final String client;

        Outcomes(String client) {
            this.client = client;
        }

        @Override
        public LocalTransactionState executeLocalTransaction(Message message, Object end) {
            return state(end);
        }

        @Override
        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            Commands.print("check", Commands.record(client, message.getBody(), Map.of()));
            return state(message.getProperty("check"));
        }

        private static LocalTransactionState state(Object end) {
            return Map.of("commit", LocalTransactionState.COMMIT_MESSAGE,
                "rollback", LocalTransactionState.ROLLBACK_MESSAGE)
                .getOrDefault(end, LocalTransactionState.UNKNOW);
        }
    }
}
