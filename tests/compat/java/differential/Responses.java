import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** Collects the codes and headers of the responses that a client gets. */
final class Responses implements RPCHook {
    /** Requests that clients send at times of their own: heartbeats, routes and rebalancing. */
    private static final Set<Integer> PERIODIC = Set.of(34, 35, 38, 41, 42, 46, 105, 106);
    /** Requests of a running consumer. */
    private static final Set<Integer> CONSUMING = Set.of(11, 14, 15, 30, 36, 361);

    private final List<Map<String, Object>> collected = new ArrayList<>();
    private boolean consuming;

    synchronized void ignoreConsumers() {
        consuming = true;
    }

    /** Removes and returns what was collected. */
    synchronized List<Map<String, Object>> take() {
        List<Map<String, Object>> taken = new ArrayList<>(collected);
        collected.clear();
        return taken;
    }

    @Override
    public void doBeforeRequest(String address, RemotingCommand request) {
        // Requests do not depend on the server.
    }

    @Override
    public synchronized void doAfterResponse(
        String address, RemotingCommand request, RemotingCommand response) {
        int code = request.getCode();
        if (response == null || PERIODIC.contains(code) || consuming && CONSUMING.contains(code)) {
            return;
        }
        Map<String, Object> header = new HashMap<>();
        if (response.getExtFields() != null) {
            header.putAll(response.getExtFields());
        }
        header.put("request", code);
        header.put("code", response.getCode());
        header.put("remark", response.getRemark());
        collected.add(header);
    }
}
