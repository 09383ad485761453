import apache.rocketmq.v2.Encoding;
import apache.rocketmq.v2.EndTransactionRequest;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.RecallMessageRequest;
import apache.rocketmq.v2.SendResultEntry;
import apache.rocketmq.v2.SystemProperties;
import apache.rocketmq.v2.TelemetryCommand;
import apache.rocketmq.v2.TransactionResolution;
import apache.rocketmq.v2.TransactionSource;
import com.google.protobuf.ByteString;
import java.io.OutputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.zip.GZIPOutputStream;
import org.apache.rocketmq.client.producer.DefaultMQProducer;

/** Each type of message, with every field as consumers of both protocols get it. */
final class GrpcMessageSuite implements Differential.Suite {
    private static final long HOUR = 3_600_000;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "recall", GrpcMessageSuite::recall);
        all.add(Differential.Stage.PARALLEL, "orphan", GrpcMessageSuite::orphan);
        all.add(Differential.Stage.PARALLEL, "delay",
            s -> roundTrip(s, "DELAY", system -> GrpcSendSuite.delay(5000).accept(system)));
        all.add(Differential.Stage.PARALLEL, "normal", s -> roundTrip(s, "NORMAL",
            system -> system.addKeys("second").setTraceContext("trace")));
        all.add(Differential.Stage.PARALLEL, "bare", s -> roundTrip(s, "NORMAL",
            system -> system.clearTag().clearKeys().clearBornHost().clearBornTimestamp()));
        all.add(Differential.Stage.PARALLEL, "fifo",
            s -> roundTrip(s, "FIFO", GrpcSendSuite.fifo("group")));
        all.add(Differential.Stage.PARALLEL, "priority",
            s -> roundTrip(s, "PRIORITY", GrpcSendSuite.priority(3)));
        all.add(Differential.Stage.PARALLEL, "transaction", GrpcMessageSuite::transactions);
        all.add(Differential.Stage.PARALLEL, "batch", GrpcMessageSuite::batch);
        all.add(Differential.Stage.PARALLEL, "gzip", GrpcMessageSuite::gzip);
        all.add(Differential.Stage.PARALLEL, "remoting", GrpcMessageSuite::fromRemoting);
        all.add(Differential.Stage.PARALLEL, "placement", GrpcMessageSuite::placement);
    }

    private static void roundTrip(Scenario s, String type, Consumer<SystemProperties.Builder> edit)
        throws Exception {
        Rpc rpc = Rpc.consumer(s, type);
        rpc.call(type.equals("DELAY") ? "defer" : "send", () -> rpc.send(rpc.message("a", edit)));
        rpc.call("received", rpc::await);
        s.see("pulled", s.first(Scenario.queue(s.name, 0)));
    }

    private static void batch(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "NORMAL");
        rpc.call("send", () -> rpc.send(rpc.message("a"), rpc.message("b")));
        s.awaitOffset(Scenario.queue(s.name, 0), 2);
        List<Message> received = rpc.brief("order", rpc.await());
        rpc.call("second", () -> received.get(1));
    }

    private static void gzip(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "NORMAL");
        ByteString.Output body = ByteString.newOutput();
        try (OutputStream out = new GZIPOutputStream(body)) {
            out.write(new byte[100]);
        }
        // Compressed bytes depend on the JDK, so only the encoding is observed.
        rpc.store(rpc.message("a", system -> system.setBodyEncoding(Encoding.GZIP))
            .setBody(body.toByteString()));
        Message received = Rpc.messages(rpc.await()).get(0);
        s.see("compressed.encoding", received.getSystemProperties().getBodyEncoding());
        s.see("compressed.isPlain", received.getBody().equals(ByteString.copyFrom(new byte[100])));
    }

    private static void fromRemoting(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, null);
        DefaultMQProducer producer = s.producer();
        s.call("send", () -> producer.send(Scenario.message(s.name, "one two")));
        rpc.call("received", rpc::await);
        byte[] large = new byte[8192];
        producer.send(new org.apache.rocketmq.common.message.Message(s.name, large));
        Message received = Rpc.messages(rpc.await()).get(0);
        s.see("compressed.encoding", received.getSystemProperties().getBodyEncoding());
        s.see("compressed.isPlain", received.getBody().equals(ByteString.copyFrom(large)));
    }

    /** Message groups and priorities choose the queue. */
    private static void placement(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, null);
        Rpc.topic(s, "placement-priority", "PRIORITY", 3);
        List<String> groups = List.of("a", "order-17", "order-18", "\u8ba2\u5355", "\ud83d\ude80");
        Rpc.topic(s, "placement-fifo", "FIFO", 8);
        for (String group : groups) {
            rpc.send(rpc.message("g" + groups.indexOf(group), GrpcSendSuite.fifo(group))
                .setTopic(Rpc.resource("placement-fifo")));
        }
        for (int priority : new int[] {0, 9, 1}) {
            rpc.send(rpc.message("p" + priority, GrpcSendSuite.priority(priority))
                .setTopic(Rpc.resource("placement-priority")));
        }
        Map<String, Integer> queues = new TreeMap<>();
        while (queues.size() < groups.size()) {
            Rpc.messages(rpc.await(request -> request.getMessageQueueBuilder()
                .setTopic(Rpc.resource("placement-fifo")))).forEach(one -> queues.put(
                    one.getSystemProperties().getKeys(0), one.getSystemProperties().getQueueId()));
        }
        s.see("queues", queues);
        List<String> order = new ArrayList<>();
        while (order.size() < 3) {
            SystemProperties next = Rpc.messages(rpc.await(request -> request.setBatchSize(1)
                .getMessageQueueBuilder().setTopic(Rpc.resource("placement-priority"))))
                .get(0).getSystemProperties();
            order.add(next.getKeys(0) + " in " + next.getQueueId());
        }
        s.see("priorities", order.toString());
    }

    private static EndTransactionRequest.Builder commit(Scenario s, SendResultEntry sent) {
        return EndTransactionRequest.newBuilder().setTopic(Rpc.resource(s.name))
            .setMessageId(sent.getMessageId()).setTransactionId(sent.getTransactionId())
            .setResolution(TransactionResolution.COMMIT).setSource(TransactionSource.SOURCE_CLIENT);
    }

    private static void end(Rpc rpc, String label, EndTransactionRequest.Builder request)
        throws Exception {
        rpc.call(label, () -> rpc.stub().endTransaction(request.build()));
    }

    private static void transactions(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "TRANSACTION");
        Consumer<SystemProperties.Builder> half = GrpcSendSuite.transaction(HOUR);
        SendResultEntry dropped = rpc.send(rpc.message("dropped", half)).getEntries(0);
        SendResultEntry open = rpc.send(rpc.message("open", half)).getEntries(0);
        SendResultEntry kept =
            rpc.call("defer", () -> rpc.send(rpc.message("kept", half))).getEntries(0);
        end(rpc, "rollback", commit(s, dropped).setResolution(TransactionResolution.ROLLBACK));
        end(rpc, "noId", commit(s, open).clearTransactionId());
        end(rpc, "unknownId", commit(s, open).setTransactionId("nonsense"));
        end(rpc, "badTopic", commit(s, open).setTopic(Rpc.resource(Rpc.BAD_NAME)));
        end(rpc, "noResolution", commit(s, open).clearResolution());
        end(rpc, "commit", commit(s, kept));
        rpc.call("received", rpc::await);
        s.see("pulled", s.first(Scenario.queue(s.name, 0)));
        end(rpc, "commitAgain", commit(s, kept));
    }

    private static void orphan(Scenario s) throws Exception {
        Rpc consumer = Rpc.consumer(s, "TRANSACTION");
        Rpc rpc = new Rpc(s, "producer");
        rpc.open(rpc.publishing(s.name));
        SendResultEntry sent =
            rpc.send(rpc.message("a", GrpcSendSuite.transaction(2000))).getEntries(0);
        TelemetryCommand check = rpc.call("check", rpc::command);
        end(rpc, "commit", commit(s, sent).setSource(TransactionSource.SOURCE_SERVER_CHECK)
            .setTransactionId(check.getRecoverOrphanedTransactionCommand().getTransactionId()));
        // On a busy machine, a second check may come before the commit.
        consumer.call("received", () -> Rpc.messages(consumer.await()).get(0).toBuilder()
            .removeUserProperties("TRANSACTION_CHECK_TIMES").build());
    }

    private static void recall(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "DELAY");
        Rpc.topic(s, "recall-other", "DELAY", 1);
        String handle = rpc.send(rpc.message("recalled", GrpcSendSuite.delay(6000)))
            .getEntries(0).getRecallHandle();
        long due = System.currentTimeMillis() + 7000;
        String marker = rpc.send(rpc.message("marker", GrpcSendSuite.delay(7000)))
            .getEntries(0).getRecallHandle();
        recall(rpc, "recall", s.name, handle);
        recall(rpc, "again", s.name, handle);
        recall(rpc, "otherTopic", "recall-other", handle);
        recall(rpc, "badTopic", Rpc.BAD_NAME, handle);
        recall(rpc, "malformed", s.name, "nonsense");
        recall(rpc, "noHandle", s.name, "");
        rpc.brief("received", rpc.await());
        Thread.sleep(Math.max(0, due + 100 - System.currentTimeMillis()));
        recall(rpc, "tooLate", s.name, marker);
    }

    private static void recall(Rpc rpc, String label, String topic, String handle)
        throws Exception {
        rpc.call(label, () -> rpc.stub().recallMessage(RecallMessageRequest.newBuilder()
            .setTopic(Rpc.resource(topic)).setRecallHandle(handle).build()));
    }
}
