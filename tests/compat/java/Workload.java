import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Producers and consumers of every kind, each with routes and connections of its own. No send is
 * retried. The input line {@code heir} starts the producer that commits an orphaned transaction,
 * and {@code stop} ends the sends. A body is a key and a number.
 */
public final class Workload {
    private static final long LATER_MS = 12_000;
    private static Wire options;
    private static RPCHook signer;
    private static int clients;
    private static volatile boolean isStopped;

    private Workload() {
    }

    public static void main(String[] args) throws Exception {
        options = new Wire(args);
        if (options.flag("eager")) {
            System.setProperty("rocketmq.client.rebalance.lockInterval", "2000");
            System.setProperty("rocketmq.client.rebalance.waitInterval", "2000");
        }
        if (options.text("user", null) != null) {
            signer = new AclClientRPCHook(
                new SessionCredentials(options.text("user"), options.text("password")));
        }
        TransactionMQProducer parent = producer("orphans");
        send(parent, message("transactions", "orphan", 0));
        parent.shutdown();
        for (String group : List.of("orderly", "orderly", "broadcast")) {
            consume(group, "ordered");
        }
        new Thread(() -> readOwnOffsets("own", "ordered")).start();
        produce("ordered", 20, "a,b,c", message -> { });
        produce("ordered", 20, "d,e,f", message -> { });
        run("transactions", "commit,rollback,slow,checked", message -> { });
        run("delayed", "level", message -> message.setDelayTimeLevel(2));
        run("failing", "once,slow,always", message -> { });
        if (options.flag("modern")) {
            run("timers", "timer", it -> it.getProperties().put("TIMER_DELAY_MS", "" + LATER_MS));
            run("popped", "good,once,slow", message -> { });
        }
        BufferedReader input =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (line.equals("heir")) {
                send(producer("orphans"), message("transactions", "heir", 0));
            }
            isStopped |= line.equals("stop");
        }
        Runtime.getRuntime().halt(0);
    }

    private static synchronized void configure(ClientConfig client) {
        client.setInstanceName("client-" + ++clients);
        // Clients that started together would otherwise all learn a new route at the same moment.
        int spread = clients % 4;
        client.setPollNameServerInterval(
            options.flag("eager") ? 4000 - 900 * spread : 30_000 - 3700 * spread);
        if (options.flag("eager")) {
            client.setHeartbeatBrokerInterval(2000);
        }
    }

    private static void pause(long ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }

    private static Message message(String topic, String key, int number) {
        return new Message(topic, key, (key + "-" + number).getBytes(StandardCharsets.UTF_8));
    }

    private static void run(String topic, String keys, Consumer<Message> prepare) throws Exception {
        consume(topic, topic);
        produce(topic, 200, keys, prepare);
    }

    private static TransactionMQProducer producer(String group) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(group, signer);
        configure(producer);
        producer.setRetryTimesWhenSendFailed(0);
        producer.setTransactionListener(new Outcomes());
        producer.start();
        return producer;
    }

    private static void produce(String topic, int pauseMs, String keys, Consumer<Message> prepare)
        throws Exception {
        TransactionMQProducer producer = producer(topic + "-producers");
        String[] all = keys.split(",");
        new Thread(() -> {
            for (int number = 0; !isStopped; number++) {
                Message message = message(topic, all[number % all.length], number);
                prepare.accept(message);
                send(producer, message);
                pause(pauseMs);
            }
        }).start();
    }

    private static void send(TransactionMQProducer producer, Message message) {
        String body = new String(message.getBody(), StandardCharsets.UTF_8);
        try {
            SendResult sent = message.getTopic().equals("transactions")
                ? producer.sendMessageInTransaction(message, null)
                : producer.send(message,
                    (queues, it, key) -> queues.get(body.charAt(0) % queues.size()), body);
            Wire.say("sent", "topic", message.getTopic(), "body", body,
                "status", sent.getSendStatus(), "queue", sent.getMessageQueue().getQueueId(),
                "offset", sent.getQueueOffset(), "at", System.currentTimeMillis());
        } catch (Exception failure) {
            Wire.say("failed", "topic", message.getTopic(), "body", body, "error", failure,
                "at", System.currentTimeMillis());
        }
    }

    private static void consume(String group, String topic) throws Exception {
        DefaultMQPushConsumer consumer =
            new DefaultMQPushConsumer(group, signer, new AllocateMessageQueueAveragely());
        configure(consumer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        // These two differ between the versions of the client.
        Class<?> type = DefaultMQPushConsumer.class;
        if (group.equals("broadcast")) {
            Class<?> model = consumer.getMessageModel().getClass();
            Object broadcasting = model.getField("BROADCASTING").get(null);
            type.getMethod("setMessageModel", model).invoke(consumer, broadcasting);
        } else if (group.equals("popped")) {
            type.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            type.getMethod("setPopInvisibleTime", long.class).invoke(consumer, LATER_MS);
        } else if (group.equals("failing")) {
            consumer.setMaxReconsumeTimes(2);
        }
        if (group.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                accept(group, messages.get(0));
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                accept(group, messages.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();
    }

    /** A slow failure comes from one broker and is sent back to the next one. */
    private static boolean accept(String group, MessageExt message) {
        String key = group.equals("transactions") ? "" : message.getTags();
        boolean isFirst = message.getReconsumeTimes() == 0;
        boolean fails = key.equals("always") || isFirst && List.of("once", "slow").contains(key);
        Wire.say(fails ? "rejected" : "got", "group", group,
            "body", new String(message.getBody(), StandardCharsets.UTF_8),
            "queue", message.getQueueId(), "offset", message.getQueueOffset(),
            "born", message.getBornTimestamp(), "at", System.currentTimeMillis());
        if (fails) {
            // RocketMQ loses a message that is sent back in the millisecond of its pop: the old and
            // the new checkpoint then have the same key, so the ack of one cancels both.
            pause(key.equals("slow") ? 2000 : 2);
        }
        return !fails;
    }

    /** Keeps its offsets to itself, as a stream processor does. */
    private static void readOwnOffsets(String group, String topic) {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(group, signer);
        configure(consumer);
        Map<MessageQueue, Long> offsets = new HashMap<>();
        while (true) {
            try {
                if (offsets.isEmpty()) {
                    consumer.getRegisterTopics().add(topic);
                    consumer.start();
                    consumer.fetchSubscribeMessageQueues(topic).forEach(it -> offsets.put(it, 0L));
                }
                for (Map.Entry<MessageQueue, Long> queue : offsets.entrySet()) {
                    PullResult pulled = consumer.pull(queue.getKey(), "*", queue.getValue(), 32);
                    if (pulled.getPullStatus() == PullStatus.FOUND) {
                        pulled.getMsgFoundList().forEach(it -> accept(group, it));
                        queue.setValue(pulled.getNextBeginOffset());
                    }
                }
            } catch (Exception failure) {
                Wire.say("pull-failed", "error", failure);
            }
            pause(100);
        }
    }

    private static final class Outcomes implements TransactionListener {
        @Override
        public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
            pause(message.getTags().equals("slow") ? 1000 : 0);
            return List.of("checked", "orphan").contains(message.getTags())
                ? LocalTransactionState.UNKNOW : outcome(message);
        }

        @Override
        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            return System.currentTimeMillis() - message.getBornTimestamp() < LATER_MS
                ? LocalTransactionState.UNKNOW : outcome(message);
        }

        private static LocalTransactionState outcome(Message message) {
            return message.getTags().equals("rollback")
                ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
        }
    }
}
