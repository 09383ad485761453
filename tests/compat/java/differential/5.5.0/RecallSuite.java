import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/** Recalls of timers. */
final class RecallSuite implements Differential.Suite {
    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "recall", RecallSuite::recall);
    }

    private static void recall(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        long due = System.currentTimeMillis() + 8000;
        Message recalled = Scenario.message(s.name, "recalled");
        recalled.setDeliverTimeMs(due);
        // A producer's retry stores a second copy with the same ID.
        producer.send(recalled);
        SendResult sent = s.call("defer", () -> producer.send(recalled));
        s.call("recall", () -> producer.recallMessage(s.name, sent.getRecallHandle()));
        s.call("again", () -> producer.recallMessage(s.name, sent.getRecallHandle()));
        String other = s.topic(s.name + "-other").getTopic();
        s.call("otherTopic", () -> producer.recallMessage(other, sent.getRecallHandle()));

        Message marker = Scenario.message(s.name, "marker");
        marker.setDeliverTimeMs(due + 1000);
        SendResult kept = producer.send(marker);
        s.see("firstDelivered", s.first(queue).getKeys());
        Thread.sleep(Math.max(0, due + 1100 - System.currentTimeMillis()));
        s.call("tooLate", () -> producer.recallMessage(s.name, kept.getRecallHandle()));
    }
}
