import apache.rocketmq.v2.AddressScheme;
import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.Endpoints;
import apache.rocketmq.v2.FilterType;
import apache.rocketmq.v2.GetOffsetRequest;
import apache.rocketmq.v2.HeartbeatRequest;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.NotifyClientTerminationRequest;
import apache.rocketmq.v2.PullMessageRequest;
import apache.rocketmq.v2.QueryAssignmentRequest;
import apache.rocketmq.v2.QueryOffsetRequest;
import apache.rocketmq.v2.QueryRouteRequest;
import apache.rocketmq.v2.QueryRouteResponse;
import apache.rocketmq.v2.Settings;
import apache.rocketmq.v2.UpdateOffsetRequest;
import java.util.List;
import java.util.stream.Collectors;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.remoting.protocol.subscription.CustomizedRetryPolicy;
import org.apache.rocketmq.remoting.protocol.subscription.ExponentialRetryPolicy;
import org.apache.rocketmq.remoting.protocol.subscription.GroupRetryPolicyType;

/** Routes, settings, assignments and the life cycle of a gRPC client. */
final class GrpcClientSuite implements Differential.Suite {
    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "route", GrpcClientSuite::routes);
        all.add(Differential.Stage.PARALLEL, "settings", GrpcClientSuite::settings);
        all.add(Differential.Stage.PARALLEL, "assignment", GrpcClientSuite::assignments);
        all.add(Differential.Stage.PARALLEL, "client", GrpcClientSuite::lifeCycle);
        all.add(Differential.Stage.PARALLEL, "noClientId", GrpcClientSuite::noClientId);
    }

    /** Without the copies of each queue for the followers, which SDKs ignore. */
    private static QueryRouteResponse route(Rpc rpc, String topic, Endpoints endpoints) {
        QueryRouteResponse all = fullRoute(rpc, topic, endpoints);
        return all.toBuilder().clearMessageQueues().addAllMessageQueues(
            all.getMessageQueuesList().stream().filter(queue -> queue.getBroker().getId() == 0)
                .collect(Collectors.toList())).build();
    }

    private static QueryRouteResponse fullRoute(Rpc rpc, String topic, Endpoints endpoints) {
        return rpc.stub().queryRoute(QueryRouteRequest.newBuilder()
            .setTopic(Rpc.resource(topic)).setEndpoints(endpoints).build());
    }

    private static void routes(Scenario s) throws Exception {
        Rpc rpc = new Rpc(s, "a");
        Endpoints own = rpc.endpoints();
        Rpc.topic(s, s.name, "NORMAL", 2);
        rpc.call("normal", () -> route(rpc, s.name, own));
        s.see("brokerIds", fullRoute(rpc, s.name, own).getMessageQueuesList().stream()
            .map(queue -> queue.getBroker().getId()).distinct().sorted()
            .collect(Collectors.toList()).toString());
        String[] types = {"FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED", null};
        for (String type : types) {
            String topic = s.name + "-" + type;
            Rpc.topic(s, topic, type, 1);
            s.see("accepts." + (type == null ? "untyped" : type),
                route(rpc, topic, own).getMessageQueues(0).getAcceptMessageTypesList().toString());
        }
        int[][] shapes = {{3, 1, 6}, {1, 3, 6}, {2, 2, 4}, {2, 2, 2}, {2, 2, 0}};
        for (int[] shape : shapes) {
            String topic = String.format("read%dwrite%dperm%d", shape[0], shape[1], shape[2]);
            s.topic(new TopicConfig(topic, shape[0], shape[1], shape[2]));
            s.see(topic, route(rpc, topic, own).getMessageQueuesList().stream()
                .map(queue -> queue.getId() + ":" + queue.getPermission())
                .collect(Collectors.joining(" ")));
        }
        // The server only repeats these endpoints. Nothing connects to them.
        Endpoints named = Rpc.endpoints(AddressScheme.DOMAIN_NAME, "localhost", rpc.port);
        Endpoints mapped = Rpc.endpoints(AddressScheme.IPv4, "127.0.0.1", 1);
        Endpoints two = own.toBuilder().addAddresses(
            own.getAddresses(0).toBuilder().setHost("127.0.0.2")).build();
        rpc.call("named", () -> route(rpc, s.name, named).getMessageQueues(0).getBroker());
        rpc.call("mapped", () -> route(rpc, s.name, mapped).getMessageQueues(0).getBroker());
        rpc.call("two", () -> route(rpc, s.name, two).getMessageQueues(0).getBroker());
        rpc.call("noEndpoints",
            () -> route(rpc, s.name, Endpoints.getDefaultInstance()).getStatus());
        rpc.call("unknownTopic", () -> route(rpc, s.name + "-absent", own).getStatus());
        rpc.call("badTopic", () -> route(rpc, Rpc.BAD_NAME, own));
        rpc.call("emptyTopic", () -> route(rpc, "", own));
        rpc.call("longTopic", () -> route(rpc, "t".repeat(128), own));
        rpc.call("systemTopic", () -> route(rpc, "RMQ_SYS_TRANS_HALF_TOPIC", own));
    }

    private static void settings(Scenario s) throws Exception {
        Rpc.topic(s, s.name, "NORMAL", 1);
        Rpc.group(s, s.name, config -> { });
        Rpc.group(s, "settings-fifo", config -> {
            config.setConsumeMessageOrderly(true);
            config.setRetryMaxTimes(2);
            config.getGroupRetryPolicy().setCustomizedRetryPolicy(
                new CustomizedRetryPolicy(new long[] {500, 7000}));
        });
        Rpc.group(s, "settings-exponential", config -> {
            config.getGroupRetryPolicy().setType(GroupRetryPolicyType.EXPONENTIAL);
            config.getGroupRetryPolicy().setExponentialRetryPolicy(
                new ExponentialRetryPolicy(200, 9000, 3));
        });
        Rpc any = new Rpc(s, "any");
        ClientType push = ClientType.PUSH_CONSUMER;
        open(s, "producer", any.publishing(s.name));
        open(s, "push", any.subscription(push, s.name));
        open(s, "simple", any.subscription(ClientType.SIMPLE_CONSUMER, s.name));
        open(s, "fifo", any.subscription(push, "settings-fifo"));
        open(s, "exponential", any.subscription(push, "settings-exponential"));
        open(s, "newGroup", any.subscription(push, "settings-new"));
        open(s, "neither", any.settings(ClientType.PRODUCER));
        open(s, "badTopic", any.publishing(Rpc.BAD_NAME));
        open(s, "badGroup", any.subscription(push, Rpc.BAD_NAME));
        open(s, "systemGroup", any.subscription(push, "CID_RMQ_SYS_TRANS"));
        Settings.Builder badFilter = any.subscription(push, s.name);
        badFilter.getSubscriptionBuilder().getSubscriptionsBuilder(0).getExpressionBuilder()
            .setType(FilterType.TAG).setExpression("||");
        open(s, "badFilter", badFilter);
    }

    private static void open(Scenario s, String label, Settings.Builder settings) throws Exception {
        Rpc rpc = new Rpc(s, label);
        rpc.call(label, () -> rpc.open(settings));
    }

    private static void assignments(Scenario s) throws Exception {
        Rpc.topic(s, s.name, "NORMAL", 2);
        s.topic(new TopicConfig("assignment-writeOnly", 1, 1, 2));
        Rpc.group(s, s.name, config -> { });
        Rpc.group(s, "assignment-fifo", config -> config.setConsumeMessageOrderly(true));
        Rpc rpc = new Rpc(s, "a");
        rpc.open(rpc.subscription(ClientType.PUSH_CONSUMER, s.name));
        String[][] queries = {
            {"plain", s.name, s.name}, {"fifo", s.name, "assignment-fifo"},
            {"newGroup", s.name, "assignment-new"}, {"writeOnly", "assignment-writeOnly", s.name},
            {"unknownTopic", "assignment-absent", s.name}, {"badTopic", Rpc.BAD_NAME, s.name},
            {"badGroup", s.name, Rpc.BAD_NAME},
        };
        for (String[] query : queries) {
            rpc.call(query[0], () -> rpc.stub().queryAssignment(QueryAssignmentRequest.newBuilder()
                .setTopic(Rpc.resource(query[1])).setGroup(Rpc.resource(query[2]))
                .setEndpoints(rpc.endpoints()).build()));
        }
    }

    private static void lifeCycle(Scenario s) throws Exception {
        Rpc consumer = Rpc.consumer(s, "NORMAL");
        Rpc producer = new Rpc(s, "producer");
        producer.open(producer.publishing(s.name));
        HeartbeatRequest beat = HeartbeatRequest.newBuilder()
            .setClientType(ClientType.SIMPLE_CONSUMER).setGroup(Rpc.resource(s.name)).build();
        consumer.call("heartbeat.consumer", () -> consumer.stub().heartbeat(beat));
        producer.call("heartbeat.producer", () -> producer.stub().heartbeat(
            HeartbeatRequest.newBuilder().setClientType(ClientType.PRODUCER).build()));
        Rpc stranger = new Rpc(s, "stranger");
        stranger.call("noSettings.heartbeat", () -> stranger.stub().heartbeat(beat));
        stranger.brief("noSettings.receive", stranger.receive(request -> { }));
        NotifyClientTerminationRequest end =
            NotifyClientTerminationRequest.newBuilder().setGroup(Rpc.resource(s.name)).build();
        stranger.call("noSettings.end", () -> stranger.stub().notifyClientTermination(end));
        consumer.call("end.consumer", () -> consumer.stub().notifyClientTermination(end));
        producer.call("end.producer", () -> producer.stub().notifyClientTermination(
            NotifyClientTerminationRequest.getDefaultInstance()));

        stranger.call("pull",
            () -> stranger.stub().pullMessage(PullMessageRequest.getDefaultInstance()).next());
        stranger.call("getOffset",
            () -> stranger.stub().getOffset(GetOffsetRequest.getDefaultInstance()));
        stranger.call("queryOffset",
            () -> stranger.stub().queryOffset(QueryOffsetRequest.getDefaultInstance()));
        stranger.call("updateOffset",
            () -> stranger.stub().updateOffset(UpdateOffsetRequest.getDefaultInstance()));
    }

    private static void noClientId(Scenario s) throws Exception {
        Rpc named = Rpc.consumer(s, "NORMAL");
        named.store(named.message("a"));
        List<Message> out = Rpc.messages(named.await());
        Rpc rpc = new Rpc(s, null);
        rpc.call("route", () -> route(rpc, s.name, rpc.endpoints()));
        rpc.call("heartbeat", () -> rpc.stub().heartbeat(HeartbeatRequest.getDefaultInstance()));
        rpc.call("send", () -> rpc.send(rpc.message("b")));
        rpc.brief("receive", rpc.receive(request -> { }));
        rpc.call("change", rpc.change(out.get(0), Rpc.HIDDEN));
        rpc.call("ack", rpc.ack(out.get(0)));
        rpc.call("settings", () -> rpc.open(rpc.publishing(s.name)).getStatus());
    }
}
