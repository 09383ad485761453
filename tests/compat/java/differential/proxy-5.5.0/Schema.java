import apache.rocketmq.v2.MQDomain;
import apache.rocketmq.v2.MQService;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.EnumDescriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.Descriptors.MethodDescriptor;
import java.util.List;
import java.util.Locale;

/** Prints each declaration in the descriptors of rocketmq-proto, as harness/schema.py does. */
public final class Schema {
    private Schema() {
    }

    public static void main(String[] args) {
        for (FileDescriptor file : List.of(MQDomain.getDescriptor(), MQService.getDescriptor())) {
            file.getMessageTypes().forEach(Schema::message);
            file.getEnumTypes().forEach(Schema::enumeration);
            file.getServices().forEach(service -> service.getMethods().forEach(Schema::method));
        }
    }

    private static void say(String name, Object value) {
        Wire.say("declared", "name", name, "value", value);
    }

    private static void method(MethodDescriptor method) {
        say(method.getFullName(),
            (method.isClientStreaming() ? "stream " : "") + method.getInputType().getName()
            + " returns "
            + (method.isServerStreaming() ? "stream " : "") + method.getOutputType().getName());
    }

    private static void enumeration(EnumDescriptor type) {
        type.getValues().forEach(
            value -> say(type.getFullName() + "." + value.getName(), value.getNumber()));
    }

    private static void message(Descriptor type) {
        if (type.getOptions().getMapEntry()) {
            return;
        }
        say(type.getFullName(), "message");
        type.getNestedTypes().forEach(Schema::message);
        type.getEnumTypes().forEach(Schema::enumeration);
        for (FieldDescriptor field : type.getFields()) {
            String label = field.hasOptionalKeyword() ? "optional "
                : field.getContainingOneof() != null
                    ? "oneof " + field.getContainingOneof().getName() + " "
                : field.isRepeated() && !field.isMapField() ? "repeated " : "";
            say(field.getFullName(), label + type(field) + " = " + field.getNumber());
        }
    }

    private static String type(FieldDescriptor field) {
        if (field.isMapField()) {
            List<FieldDescriptor> entry = field.getMessageType().getFields();
            return "map<" + type(entry.get(0)) + "," + type(entry.get(1)) + ">";
        }
        switch (field.getType()) {
            case MESSAGE:
                return field.getMessageType().getName();
            case ENUM:
                return field.getEnumType().getName();
            default:
                return field.getType().name().toLowerCase(Locale.ROOT);
        }
    }
}
