import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Flattens an object into paths and values by reflection, so that no field is overlooked. */
final class Fields {
    private static final int TEXT_MAX = 64;

    private final Map<String, String> values = new TreeMap<>();

    private Fields() {
    }

    static Map<String, String> of(String path, Object value) {
        Fields fields = new Fields();
        fields.add(path, value);
        return fields.values;
    }

    private void add(String path, Object value) {
        if (value instanceof Map) {
            ((Map<?, ?>) value).forEach((key, item) -> add(path + "[" + name(key) + "]", item));
        } else if (value instanceof Collection) {
            int nth = 0;
            for (Object item : (Collection<?>) value) {
                boolean isKey = value instanceof Set && isScalar(item);
                add(path + "[" + (isKey ? name(item) : nth++) + "]", isKey ? "present" : item);
            }
        } else if (value != null && isScalar(value)) {
            values.put(path, name(value));
        } else if (value != null) {
            addFields(path, value);
        }
    }

    private void addFields(String path, Object value) {
        for (Class<?> type = value.getClass(); type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (!Modifier.isStatic(field.getModifiers()) && field.getType() != Random.class) {
                    field.setAccessible(true);
                    try {
                        add(path + "." + field.getName(), field.get(value));
                    } catch (IllegalAccessException impossible) {
                        throw new IllegalStateException(impossible);
                    }
                }
            }
        }
        if (value instanceof MessageExt && ((MessageExt) value).getStoreSize() > 0) {
            // Properties are compared one by one, and the length of IDs depends on the machine.
            MessageExt message = (MessageExt) value;
            int size = message.getStoreSize();
            for (Map.Entry<String, String> property : message.getProperties().entrySet()) {
                size -= property.getKey().length() + property.getValue().length() + 2;
            }
            values.remove(path + ".storeSize");
            values.put(path + ".storeSizeWithoutProperties", String.valueOf(size));
        }
    }

    private static boolean isScalar(Object value) {
        return value instanceof Enum || value instanceof byte[] || value instanceof MessageQueue
            || value.getClass().getName().startsWith("java.");
    }

    private static String name(Object value) {
        if (value instanceof byte[]) {
            byte[] bytes = (byte[]) value;
            return bytes.length <= TEXT_MAX ? new String(bytes, StandardCharsets.UTF_8)
                : bytes.length + " bytes, hash " + Arrays.hashCode(bytes);
        }
        if (value instanceof InetSocketAddress) {
            InetSocketAddress address = (InetSocketAddress) value;
            return address.getAddress().getHostAddress() + ":" + address.getPort();
        }
        if (value instanceof MessageQueue) {
            MessageQueue queue = (MessageQueue) value;
            return queue.getTopic() + "@" + queue.getBrokerName() + "#" + queue.getQueueId();
        }
        return String.valueOf(value);
    }
}
