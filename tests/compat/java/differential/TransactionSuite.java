import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Transactions that end by a check, late, twice, or with a rollback. */
final class TransactionSuite implements Differential.Suite {
    private static final int NEVER = Integer.MAX_VALUE;

    /** A transaction whose producer did not know the outcome, and can still end it. */
    static final class Open {
        final SendResult sent;
        private final TransactionMQProducer producer;
        private final Message message;

        Open(Scenario s, Message message) throws MQClientException {
            this.message = message;
            producer = producer(s, LocalTransactionState.UNKNOW, NEVER);
            sent = s.call("defer", () -> producer.sendMessageInTransaction(message, null));
            sent.setOffsetMsgId((String) s.headers.get(0).get("msgId"));
        }

        void end(LocalTransactionState outcome) throws Exception {
            producer.getDefaultMQProducerImpl().endTransaction(message, sent, outcome, null);
        }
    }

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "givenUp", TransactionSuite::givenUp);
        all.add(Differential.Stage.PARALLEL, "checked", TransactionSuite::checked);
        // RocketMQ may give this one up although it is committed, which `givenUp` would see.
        all.add(Differential.Stage.LAST, "immunity", TransactionSuite::immunity);
        all.add(Differential.Stage.PARALLEL, "rolledBack",
            s -> ends(s, LocalTransactionState.ROLLBACK_MESSAGE));
        all.add(Differential.Stage.PARALLEL, "committedTwice", s -> ends(
            s, LocalTransactionState.COMMIT_MESSAGE, LocalTransactionState.COMMIT_MESSAGE));
        all.add(Differential.Stage.PARALLEL, "committedAfterRollback", s -> ends(
            s, LocalTransactionState.ROLLBACK_MESSAGE, LocalTransactionState.COMMIT_MESSAGE));
    }

    /** A producer that commits at check number {@code commitAt}, and observes the checks if > 1. */
    static TransactionMQProducer producer(Scenario s, LocalTransactionState local, int commitAt)
        throws MQClientException {
        AtomicInteger checks = new AtomicInteger();
        TransactionMQProducer producer = new TransactionMQProducer(s.name + "-tx", s.responses);
        producer.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object unused) {
                s.see("local", message);
                return local;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                int check = checks.incrementAndGet();
                if (commitAt > 1 && commitAt != NEVER && check <= commitAt) {
                    s.see("check" + check, message);
                }
                return check == commitAt ? LocalTransactionState.COMMIT_MESSAGE
                    : LocalTransactionState.UNKNOW;
            }
        });
        return s.start(producer);
    }

    private static void checked(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        TransactionMQProducer producer = producer(s, LocalTransactionState.UNKNOW, 3);
        Message message = Scenario.message(s.name, "one");
        s.call("defer", () -> producer.sendMessageInTransaction(message, null));
        s.see("received", s.first(queue));
    }

    private static void givenUp(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        Open open = new Open(s, Scenario.message(s.name, "one"));
        s.see("givenUp", s.first(Scenario.queue("TRANS_CHECK_MAX_TIME_TOPIC", 0)));
        open.end(LocalTransactionState.COMMIT_MESSAGE);
        s.see("received", s.first(queue));
    }

    /** The commit comes after the message's own immunity time, but within transactionTimeOut. */
    private static void immunity(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        Message message = Scenario.message(s.name, "one");
        MessageAccessor.putProperty(message, "CHECK_IMMUNITY_TIME_IN_SECONDS", "1");
        Open open = new Open(s, message);
        Thread.sleep(1200);
        open.end(LocalTransactionState.COMMIT_MESSAGE);
        s.see("received", s.first(queue));
    }

    private static void ends(Scenario s, LocalTransactionState... outcomes) throws Exception {
        MessageQueue queue = s.topic(s.name);
        Open open = new Open(s, Scenario.message(s.name, "one"));
        for (LocalTransactionState outcome : outcomes) {
            open.end(outcome);
            // The request is one-way, and may have no effect to wait for.
            Thread.sleep(1500);
        }
        if (outcomes[0] == LocalTransactionState.COMMIT_MESSAGE) {
            s.awaitOffset(queue, 1);
        }
        s.see("delivered", s.admin.maxOffset(queue));
    }
}
