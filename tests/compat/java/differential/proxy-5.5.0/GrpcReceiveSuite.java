import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.FilterType;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.ReceiveMessageRequest;
import apache.rocketmq.v2.Resource;
import com.google.protobuf.util.Durations;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.rocketmq.common.TopicConfig;

/** Receives, acks, changes of the invisible time and dead letters over gRPC. */
final class GrpcReceiveSuite implements Differential.Suite {
    private static final long HOUR = 3_600_000;
    private static final Resource BAD = Rpc.resource(Rpc.BAD_NAME);

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "retry", GrpcReceiveSuite::retry);
        all.add(Differential.Stage.PARALLEL, "exhausted", GrpcReceiveSuite::exhausted);
        all.add(Differential.Stage.PARALLEL, "ordered", GrpcReceiveSuite::ordered);
        all.add(Differential.Stage.PARALLEL, "stream", GrpcReceiveSuite::stream);
        all.add(Differential.Stage.PARALLEL, "filter", GrpcReceiveSuite::filters);
        all.add(Differential.Stage.PARALLEL, "badReceive", GrpcReceiveSuite::badReceives);
        all.add(Differential.Stage.PARALLEL, "badHandle", GrpcReceiveSuite::badHandles);
        all.add(Differential.Stage.PARALLEL, "forwarded", GrpcReceiveSuite::forwarded);
    }

    private static Rpc with(Scenario s, String... keys) throws Exception {
        Rpc rpc = Rpc.consumer(s, "NORMAL");
        for (String key : keys) {
            rpc.store(rpc.message(key));
        }
        return rpc;
    }

    private static void stream(Scenario s) throws Exception {
        Rpc rpc = with(s, "a", "b", "c", "d");
        List<Message> two = rpc.brief("two", rpc.await(request -> request.setBatchSize(2)));
        List<Message> renewed = rpc.brief("autoRenew", rpc.await(
            request -> request.setBatchSize(1).setAutoRenew(true).clearInvisibleDuration()));
        List<Message> last = rpc.brief("batch33", rpc.await(request -> request.setBatchSize(33)));
        rpc.call("empty", () -> rpc.receive(request -> { }));
        rpc.call("ackTwo", rpc.ack(two.get(0), two.get(1)));
        rpc.call("ackAgain", rpc.ack(two.get(0)));
        rpc.call("ackRenewed", rpc.ack(renewed.get(0)));
        rpc.call("ackMixed", rpc.ack(last.get(0), Rpc.withHandle(two.get(0), "nonsense")));
        rpc.call("ackNothing", rpc.ack());
    }

    private static void retry(Scenario s) throws Exception {
        Rpc rpc = with(s, "extended", "failed");
        List<Message> out = Rpc.messages(rpc.await());
        String extended = rpc.call("extend", rpc.change(out.get(0), HOUR));
        String shortened = rpc.call("shorten", rpc.change(out.get(1), 1000));
        Message second = Rpc.messages(rpc.call("second", rpc::await)).get(0);
        Message expired = Rpc.withHandle(out.get(1), shortened);
        rpc.call("expired.ack", rpc.ack(expired));
        rpc.call("expired.change", rpc.change(expired, HOUR));
        rpc.call("expired.forward", rpc.forward(expired));
        rpc.call("ackExtended", rpc.ack(Rpc.withHandle(out.get(0), extended)));
        rpc.call("suspend", rpc.change(second, 1000).setSuspend(true));
        rpc.call("ackThird", rpc.ack(rpc.brief("third", rpc.await()).get(0)));
    }

    /** A message has one attempt. The next receive makes it a dead letter. */
    private static void exhausted(Scenario s) throws Exception {
        Rpc.topic(s, s.name, "NORMAL", 1);
        Rpc.group(s, s.name, config -> config.setRetryMaxTimes(0));
        Rpc rpc = new Rpc(s, "a");
        rpc.open(rpc.subscription(ClientType.SIMPLE_CONSUMER, s.name));
        rpc.store(rpc.message("a"));
        rpc.call("change", rpc.change(rpc.brief("first", rpc.await()).get(0), 1000));
        Scenario.await("the dead letter", () -> {
            Rpc.messages(rpc.receive(request -> { })).forEach(one -> s.see("redelivered", true));
            return s.admin.examineTopicRouteInfo("%DLQ%" + s.name) != null;
        });
        deadLetter(s, rpc);
    }

    private static void forwarded(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "FIFO");
        rpc.store(rpc.message("a", GrpcSendSuite.fifo("g")));
        rpc.store(rpc.message("b", GrpcSendSuite.fifo("g")));
        Message first = Rpc.messages(rpc.await(request -> request.setBatchSize(1))).get(0);
        rpc.call("forward", rpc.forward(first));
        rpc.brief("next", rpc.await());
        deadLetter(s, rpc);
    }

    private static void deadLetter(Scenario s, Rpc rpc) throws Exception {
        String topic = "%DLQ%" + s.name;
        s.see("dead.pulled", s.first(Scenario.queue(topic, 0)));
        Rpc reader = new Rpc(s, "reader");
        reader.open(reader.subscription(ClientType.SIMPLE_CONSUMER, s.name + "-dead"));
        rpc.call("dead.received", () -> reader.await(request -> request
            .setGroup(Rpc.resource(s.name + "-dead"))
            .getMessageQueueBuilder().setTopic(Rpc.resource(topic))));
    }

    private static void ordered(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "FIFO");
        rpc.store(rpc.message("a1", GrpcSendSuite.fifo("a")));
        rpc.store(rpc.message("a2", GrpcSendSuite.fifo("a")));
        rpc.brief("first", rpc.await(attempt("one")));
        rpc.brief("blocked", rpc.receive(attempt("two")));
        Message repeated = rpc.brief("sameAttempt", rpc.await(attempt("one"))).get(0);
        rpc.call("change", rpc.change(repeated, 500));
        rpc.call("ack", rpc.ack(rpc.brief("again", rpc.await(attempt("three"))).get(0)));
        rpc.brief("next", rpc.await(attempt("four")));
        rpc.store(rpc.message("b1", GrpcSendSuite.fifo("b")));
        rpc.brief("otherGroup", rpc.receive(attempt("five")));
    }

    private static Consumer<ReceiveMessageRequest.Builder> attempt(String id) {
        return request -> request.setBatchSize(1).setAttemptId(id);
    }

    private static void filters(Scenario s) throws Exception {
        Rpc rpc = with(s);
        // "Aa" and "BB" have the same hash.
        for (String tag : List.of("red", "green", "Aa", "BB")) {
            rpc.store(rpc.message(tag, system -> system.setTag(tag))
                .putUserProperties("size", String.valueOf(tag.length())));
        }
        String[][] filters = {
            {"tag", "TAG", "green"}, {"tags", "TAG", "red || green"}, {"noTag", "TAG", "blue"},
            {"sameHash", "TAG", "Aa"}, {"empty", "TAG", ""}, {"badTags", "TAG", "||"},
            {"noType", "FILTER_TYPE_UNSPECIFIED", "red"},
            {"sql", "SQL", "size > 2 AND TAGS <> 'red'"}, {"badSql", "SQL", "size >"},
        };
        for (String[] filter : filters) {
            rpc.brief(filter[0], rpc.receive(request -> request
                .setGroup(Rpc.resource(s.name + "-" + filter[0])).getFilterExpressionBuilder()
                .setType(FilterType.valueOf(filter[1])).setExpression(filter[2])));
        }
    }

    private static void badReceives(Scenario s) throws Exception {
        Rpc rpc = with(s, "a");
        s.topic(new TopicConfig("badReceive-writeOnly", 1, 1, 2));
        Rpc.group(s, "badReceive-disabledGroup", config -> config.setConsumeEnable(false));
        Map<String, Consumer<ReceiveMessageRequest.Builder>> edits = new LinkedHashMap<>();
        edits.put("badGroup", request -> request.setGroup(BAD));
        edits.put("systemGroup", request -> request.setGroup(Rpc.resource("CID_RMQ_SYS_TRANS")));
        edits.put("disabledGroup", request -> { });
        edits.put("badTopic", request -> request.getMessageQueueBuilder().setTopic(BAD));
        edits.put("unknownTopic", request -> request.getMessageQueueBuilder()
            .setTopic(Rpc.resource("badReceive-absent")));
        edits.put("writeOnly", request -> request.getMessageQueueBuilder()
            .setTopic(Rpc.resource("badReceive-writeOnly")));
        edits.put("unknownBroker",
            request -> request.getMessageQueueBuilder().getBrokerBuilder().setName("absent"));
        edits.put("unknownQueue", request -> request.getMessageQueueBuilder().setId(9));
        edits.put("batch0", request -> request.setBatchSize(0));
        edits.put("batchNegative", request -> request.setBatchSize(-1));
        edits.put("noInvisible", request -> request.clearInvisibleDuration());
        for (long millis : new long[] {-1, 9999, 10_000, 12 * HOUR, 12 * HOUR + 1}) {
            edits.put("invisible" + millis,
                request -> request.setInvisibleDuration(Durations.fromMillis(millis)));
        }
        edits.put("noPollTime", request -> request.clearLongPollingTimeout());
        edits.put("negativePoll",
            request -> request.setLongPollingTimeout(Durations.fromSeconds(-1)));
        edits.put("longAttemptId", request -> request.setAttemptId("x".repeat(256)));
        edits.put("batchMax", request -> request.setBatchSize(Integer.MAX_VALUE));
        edits.put("invisibleMax", request -> request.setInvisibleDuration(Durations.MAX_VALUE));
        edits.put("longPoll", request -> request.setLongPollingTimeout(Durations.fromHours(1)));
        // With a consumer group of its own, each request that is accepted gets the message.
        edits.forEach((label, edit) -> rpc.brief(label, rpc.receive(
            request -> edit.accept(request.setGroup(Rpc.resource(s.name + "-" + label))))));
        rpc.brief("shortDeadline",
            rpc.receive(rpc.stub().withDeadlineAfter(4900, TimeUnit.MILLISECONDS), request -> { }));
    }

    private static void badHandles(Scenario s) throws Exception {
        Rpc rpc = with(s, "a", "b", "c");
        List<Message> out = Rpc.messages(rpc.await());
        Message valid = out.get(0);
        for (String handle : List.of("", "nonsense", "0 1 2 3 4 5 6 7 8")) {
            String label = handle.isEmpty() ? "empty" : handle.contains(" ") ? "forged" : handle;
            Message bad = Rpc.withHandle(valid, handle);
            rpc.call(label + ".ack", rpc.ack(bad));
            rpc.call(label + ".change", rpc.change(bad, HOUR));
            rpc.call(label + ".forward", rpc.forward(bad));
        }
        rpc.call("badTopic.ack", rpc.ack(valid).setTopic(BAD));
        rpc.call("badTopic.change", rpc.change(valid, HOUR).setTopic(BAD));
        rpc.call("badTopic.forward", rpc.forward(valid).setTopic(BAD));
        rpc.call("badGroup.ack", rpc.ack(valid).setGroup(BAD));
        rpc.call("badGroup.change", rpc.change(valid, HOUR).setGroup(BAD));
        rpc.call("badGroup.forward", rpc.forward(valid).setGroup(BAD));
        rpc.call("foreign.ack", rpc.ack(valid).setGroup(Rpc.resource("badHandle-other")));
        rpc.call("changeNegative", rpc.change(out.get(1), -1));
        rpc.call("change13h", rpc.change(out.get(1), 13 * HOUR));
        rpc.call("change0", rpc.change(out.get(2), 0));
        rpc.call("valid.ack", rpc.ack(valid));
        rpc.call("acked.change", rpc.change(valid, HOUR));
    }
}
