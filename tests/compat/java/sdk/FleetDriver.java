import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.impl.consumer.ProcessQueue;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/**
 * {@link RemotingDriver} for hundreds of push consumers with default intervals. They print
 * {@code @taken} and {@code @released} for each queue, and {@code @notice} for a rebalance notice.
 */
public final class FleetDriver implements RPCHook {
    private static final ScheduledExecutorService WATCHER = Executors.newScheduledThreadPool(1);
    private final Map<ProcessQueue, MessageQueue> held = new ConcurrentHashMap<>();
    private final DefaultMQPushConsumer consumer;

    private FleetDriver(String group) {
        consumer = new DefaultMQPushConsumer(group, this);
    }

    public static void main(String[] args) throws Exception {
        Commands.serve((command, response) -> {
            if (command.verb.equals("push")) {
                new FleetDriver(command.text("group")).start(command);
            } else {
                RemotingDriver.run(command, response);
            }
        });
    }

    private void start(Commands.Command command) throws Exception {
        String name = command.text("client");
        consumer.setInstanceName(name);
        consumer.setConsumeThreadMin((int) command.number("threads"));
        consumer.subscribe(command.text("topic"), "*");
        if (command.text("mode").equals("broadcasting")) {
            consumer.setMessageModel(MessageModel.BROADCASTING);
        }
        if (command.text("mode").equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                RemotingDriver.consume(name, messages.get(0));
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                RemotingDriver.consume(name, messages.get(0));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
        WATCHER.scheduleWithFixedDelay(this::watch, 0, 500, TimeUnit.MILLISECONDS);
    }

    /** A released ProcessQueue stays dropped, even if its queue is taken again at once. */
    private void watch() {
        held.forEach((process, queue) -> {
            if (process.isDropped()) {
                print("released", held.remove(process));
            }
        });
        consumer.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable()
            .forEach((queue, process) -> {
                if (!process.isDropped() && held.putIfAbsent(process, queue) == null) {
                    print("taken", queue);
                }
            });
    }

    private void print(String kind, MessageQueue queue) {
        Wire.say(kind, "client", consumer.getInstanceName(), "group", consumer.getConsumerGroup(),
            "topic", queue.getTopic(), "queue", queue.getQueueId(),
            "at", System.currentTimeMillis());
    }

    @Override
    public void doBeforeRequest(String address, RemotingCommand request) {
        if (request.getCode() == RequestCode.NOTIFY_CONSUMER_IDS_CHANGED) {
            Wire.say("notice", "at", System.currentTimeMillis());
        }
    }

    @Override
    public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
    }
}
