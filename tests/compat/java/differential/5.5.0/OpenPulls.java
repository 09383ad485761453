import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.header.PullMessageRequestHeader;

/** A consumer's latest pull in each queue, while it has no response. */
final class OpenPulls implements RPCHook {
    private final Map<MessageQueue, PullMessageRequestHeader> open = new ConcurrentHashMap<>();
    private final Map<MessageQueue, Long> sought = new ConcurrentHashMap<>();

    @Override
    public void doBeforeRequest(String address, RemotingCommand request) {
        if (request.readCustomHeader() instanceof PullMessageRequestHeader) {
            PullMessageRequestHeader pull = (PullMessageRequestHeader) request.readCustomHeader();
            MessageQueue queue = Operator.queue(pull.getTopic(), pull.getQueueId());
            open.put(queue, pull);
            sought.remove(queue, pull.getQueueOffset());
        }
    }

    @Override
    public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
        open.values().removeIf(pull -> pull == request.readCustomHeader());
    }

    boolean isAt(MessageQueue queue, long offset) {
        PullMessageRequestHeader pull = sought.containsKey(queue) ? null : open.get(queue);
        return pull != null && pull.getQueueOffset() == offset;
    }

    /** Disregards a queue's pulls until there is one at this offset. */
    void expect(MessageQueue queue, long offset) {
        sought.put(queue, offset);
    }
}
