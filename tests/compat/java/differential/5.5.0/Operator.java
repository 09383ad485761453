import java.util.Map;
import java.util.Set;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.protocol.admin.OffsetWrapper;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** The producer and the admin client that all sequences share. It calls what mqadmin calls. */
final class Operator {
    static final int TIMEOUT_MILLIS = 30_000;
    private static final String BROKER_NAME = "RaftNode00";

    final DefaultMQAdminExt admin = new DefaultMQAdminExt(TIMEOUT_MILLIS);
    private final DefaultMQProducer producer = new DefaultMQProducer("sequences");
    private final String broker;

    Operator(String broker) throws MQClientException {
        this.broker = broker;
        producer.setSendMsgTimeout(TIMEOUT_MILLIS);
        producer.setMqClientApiTimeout(TIMEOUT_MILLIS);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.start();
        admin.start();
    }

    static MessageQueue queue(String topic, int id) {
        return new MessageQueue(topic, BROKER_NAME, id);
    }

    SendResult send(MessageQueue queue, byte[] body) throws Exception {
        return producer.send(new Message(queue.getTopic(), body), queue);
    }

    void createGroup(String name) throws Exception {
        SubscriptionGroupConfig group = new SubscriptionGroupConfig();
        group.setGroupName(name);
        admin.createAndUpdateSubscriptionGroupConfig(broker, group);
    }

    /** Creates or extends a topic, and waits until its route has all queues. */
    void updateTopic(String topic, int queues) throws Exception {
        admin.createAndUpdateTopicConfig(broker, new TopicConfig(topic, queues, queues));
        Sequences.await("the route", () -> writableQueues(topic) == queues);
    }

    private int writableQueues(String topic) throws Exception {
        try {
            return admin.examineTopicRouteInfo(topic).getQueueDatas().get(0).getWriteQueueNums();
        } catch (MQClientException noRoute) {
            return 0;
        }
    }

    void deleteTopic(String topic) throws Exception {
        admin.deleteTopicInBroker(Set.of(broker), topic);
        admin.deleteTopicInNameServer(Set.of(admin.getNamesrvAddr()), topic);
    }

    /** Whether the consumer group {@code name} has reached these offsets in its topic. */
    boolean hasStored(String name, Map<MessageQueue, Long> offsets) throws Exception {
        Map<MessageQueue, OffsetWrapper> stored =
            admin.examineConsumeStats(broker, name, name, TIMEOUT_MILLIS).getOffsetTable();
        return offsets.keySet().stream()
            .allMatch(queue -> stored.get(queue).getConsumerOffset() >= offsets.get(queue));
    }

    /** Fills the first segment of the commit log, and has retention delete it. */
    void expireMessages(int segmentBytes) throws Exception {
        MessageQueue filler = queue("filler", 0);
        updateTopic(filler.getTopic(), 1);
        String id;
        do {
            id = send(filler, new byte[segmentBytes / 16]).getOffsetMsgId();
        } while (MessageDecoder.decodeMessageId(id).getOffset() < segmentBytes);
        Sequences.await("retention", () -> {
            admin.deleteExpiredCommitLogByAddr(broker);
            Thread.sleep(200);
            return admin.minOffset(filler) > 0;
        });
    }
}
