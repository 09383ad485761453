import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Adds the client {@code pull}, with lookups, to {@link RemotingDriver}. */
public final class HistoryDriver {
    private static final int BATCH = 32;
    private static final int DEAD_LETTER_LEVEL = -1;
    private static final Map<String, DefaultMQPullConsumer> CONSUMERS = new ConcurrentHashMap<>();

    private HistoryDriver() {
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        Commands.serve(HistoryDriver::run);
    }

    private static void run(Commands.Command command, Map<String, Object> response)
        throws Exception {
        String name = command.text("client");
        String topic = command.text("topic");
        DefaultMQPullConsumer consumer = CONSUMERS.get(name);
        switch (command.verb) {
            case "pull":
                String group = command.text("group");
                consumer = new DefaultMQPullConsumer(group, RemotingDriver.signer(command));
                RemotingDriver.configure(consumer, command);
                consumer.start();
                CONSUMERS.put(name, consumer);
                break;
            case "read":
                for (MessageQueue queue : consumer.fetchSubscribeMessageQueues(topic)) {
                    read(name, consumer, queue);
                }
                break;
            case "time":
                MessageQueue queue =
                    new MessageQueue(topic, command.text("broker"), (int) command.number("queue"));
                response.put("offset", consumer.searchOffset(queue, command.number("time")));
                break;
            case "key":
                String key = command.text("key");
                print(name,
                    consumer.queryMessage(topic, key, BATCH, 0, Long.MAX_VALUE).getMessageList());
                break;
            case "id":
                print(name, List.of(consumer.viewMessage(topic, command.text("id"))));
                break;
            case "give-up":
                MessageExt message = consumer.viewMessage(topic, command.text("id"));
                consumer.sendMessageBack(message, DEAD_LETTER_LEVEL, command.text("broker"));
                break;
            default:
                RemotingDriver.run(command, response);
        }
    }

    private static void read(String name, DefaultMQPullConsumer consumer, MessageQueue queue)
        throws Exception {
        long max = consumer.maxOffset(queue);
        for (long next = consumer.minOffset(queue); next < max; ) {
            PullResult result = consumer.pull(queue, "*", next, BATCH);
            if (result.getMsgFoundList() != null) {
                print(name, result.getMsgFoundList());
            }
            next = result.getNextBeginOffset();
        }
    }

    private static void print(String name, List<MessageExt> messages) {
        messages.forEach(message -> RemotingDriver.consume(name, message));
    }
}
