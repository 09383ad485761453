import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.common.message.MessageQueue;

/** The steps of one sequence, which harness/sequences/steps.py defines. */
final class Sequence implements Runnable {
    private static final String EXPIRE = "expire";

    private final Operator operator;
    /** The name of both the topic and the consumer group. */
    private final String name;
    private final List<String> steps;
    /** The offset of each queue's next message. */
    private final Map<MessageQueue, Long> ends = new LinkedHashMap<>();
    /** For each message number, a time between it and its predecessor. */
    private final List<Long> times = new ArrayList<>();
    private Application application;
    private int next;

    /** {@code line} has the name and the steps, separated by tabs. */
    Sequence(String line, Operator operator) {
        List<String> fields = List.of(line.split("\t"));
        this.name = fields.get(0);
        this.steps = fields.subList(1, fields.size());
        this.operator = operator;
    }

    boolean hasExpiry() {
        return steps.contains(EXPIRE);
    }

    /** Runs up to the step {@code expire}, or from there to the end. */
    @Override
    public void run() {
        try {
            do {
                for (String action : steps.get(next).split(", ")) {
                    perform(action.split(" "));
                    application.settle(ends);
                }
                // Like a periodic commit, this repeats: one is ignored while a reset is ending.
                Sequences.await("the commit", () ->
                    application.pulls == null || operator.hasStored(name, application.commit()));
                Wire.say("got", "name", name, "step", next, "messages", application.take());
            } while (++next < steps.size() && !steps.get(next).equals(EXPIRE));
        } catch (Exception cause) {
            throw new IllegalStateException(name + " failed in step " + next, cause);
        }
    }

    private void perform(String[] words) throws Exception {
        int number = words.length > 1 ? Integer.parseInt(words[1]) : 0;
        switch (words[0]) {
            case "create":
                application = words[2].equals("lite")
                    ? new LiteApplication(name, words[3])
                    : new PushApplication(name, words[3], words[2].equals("broadcast"));
                operator.createGroup(name);
                resize(number);
                break;
            case "send":
                send(number);
                break;
            case "timestamp":
                // A consumer's timestamp has whole seconds.
                Thread.sleep(1010 - System.currentTimeMillis() % 1000);
                application.timestamp = System.currentTimeMillis();
                break;
            case "start":
                application.start();
                break;
            case "stop":
                application.stop();
                break;
            case "forget":
                ((PushApplication) application).deleteOffsetFile();
                break;
            case "hang":
                application.hangOn(number, times.size());
                send(2);
                break;
            case "seek":
                // One at a time: a seek interrupts a pull thread, which may serve another queue.
                for (MessageQueue queue : ends.keySet()) {
                    ((LiteApplication) application).seek(queue, timeOf(number));
                    application.settle(ends);
                }
                break;
            case "rewind":
            case "advance":
                operator.admin.resetOffsetByTimestamp(name, name, timeOf(number), true);
                break;
            case "skip":
                operator.admin.resetOffsetByTimestamp(name, name, -1, true);
                break;
            case "grow":
                resize(ends.size() + number);
                break;
            case "recreate":
                // A long poll that was just sent has to reach the broker first.
                Thread.sleep(300);
                operator.deleteTopic(name);
                ends.replaceAll((queue, end) -> 0L);
                resize(ends.size());
                send(number);
                break;
            case EXPIRE:
                for (MessageQueue queue : ends.keySet()) {
                    long end = ends.get(queue);
                    Sequences.await("retention", () -> operator.admin.minOffset(queue) == end);
                }
                break;
            default:
                throw new IllegalArgumentException(words[0]);
        }
    }

    private void resize(int queues) throws Exception {
        operator.updateTopic(name, queues);
        for (int id = 0; id < queues; id++) {
            ends.putIfAbsent(Operator.queue(name, id), 0L);
        }
    }

    /** Sends each of the next {@code count} numbers to every queue. */
    private void send(int count) throws Exception {
        for (int i = 0; i < count; i++) {
            byte[] body = String.valueOf(times.size()).getBytes(StandardCharsets.UTF_8);
            times.add(timeOf(times.size()));
            for (MessageQueue queue : ends.keySet()) {
                ends.put(queue, operator.send(queue, body).getQueueOffset() + 1);
            }
        }
        // RocketMQ indexes a message after it has acknowledged it.
        for (MessageQueue queue : ends.keySet()) {
            Sequences.await("the index", () -> operator.admin.maxOffset(queue) == ends.get(queue));
        }
    }

    private long timeOf(int number) throws InterruptedException {
        if (number < times.size()) {
            return times.get(number);
        }
        // No message may be stored in the same millisecond.
        Thread.sleep(5);
        long now = System.currentTimeMillis();
        Thread.sleep(5);
        return now;
    }
}
