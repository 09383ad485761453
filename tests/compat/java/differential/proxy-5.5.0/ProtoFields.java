import com.google.protobuf.ByteString;
import com.google.protobuf.Duration;
import com.google.protobuf.MapEntry;
import com.google.protobuf.Message;
import com.google.protobuf.Timestamp;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** Flattens a protobuf message into paths and values by its descriptor. */
final class ProtoFields {
    /** Strings that clients only pass back. */
    private static final Set<String> OPAQUE =
        Set.of("receipt_handle", "recall_handle", "transaction_id");

    private final Map<String, Object> values = new TreeMap<>();
    private final int port;
    private final Set<String> echoes;

    private ProtoFields(int port, Set<String> echoes) {
        this.port = port;
        this.echoes = echoes;
    }

    /** {@code port} is the server's; {@code echoes} are the opaque strings of the request. */
    static Map<String, Object> of(String path, Message message, int port, Set<String> echoes) {
        ProtoFields fields = new ProtoFields(port, echoes);
        fields.add(path, "", message);
        return fields.values;
    }

    private void add(String path, String name, Object value) {
        if (value instanceof List) {
            int nth = 0;
            for (Object item : (List<?>) value) {
                if (item instanceof MapEntry) {
                    MapEntry<?, ?> entry = (MapEntry<?, ?>) item;
                    values.put(path + "[" + entry.getKey() + "]", entry.getValue());
                } else {
                    add(path + "[" + nth++ + "]", name, item);
                }
            }
        } else if (value instanceof Timestamp) {
            Timestamp time = (Timestamp) value;
            values.put(path, time.getSeconds() * 1000 + time.getNanos() / 1_000_000);
        } else if (value instanceof Duration) {
            Duration time = (Duration) value;
            values.put(path, time.getSeconds() * 1000 + time.getNanos() / 1_000_000 + " ms");
        } else if (value instanceof Message) {
            Message message = (Message) value;
            if (message.getSerializedSize() == 0) {
                values.put(path, "{}");
            }
            message.getAllFields().forEach(
                (field, item) -> add(path + "." + field.getName(), field.getName(), item));
        } else if (value instanceof ByteString) {
            values.put(path, ((ByteString) value).toByteArray());
        } else if (OPAQUE.contains(name) && !value.equals("")) {
            values.put(path, echoes.contains(value) ? "<as in the request>" : "<opaque>");
        } else {
            values.put(path, name.equals("port") && value.equals(port) ? "<port>" : "" + value);
        }
    }
}
