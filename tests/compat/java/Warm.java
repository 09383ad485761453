import java.util.Arrays;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Requests one route, then runs the main class that its first argument names. A JVM's first request
 * loads Netty and the JSON codec, which on a busy machine outlasts the default timeout of 3 s. The
 * published examples and mqadmin have no option for that timeout.
 */
public final class Warm {
    private static final int TIMEOUT_MILLIS = 60_000;

    private Warm() {
    }

    public static void main(String[] args) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt(TIMEOUT_MILLIS);
        admin.start();
        try {
            admin.examineTopicRouteInfo(admin.getCreateTopicKey());
        } catch (MQClientException noRoute) {
            // Some cases start clients while there is no leader. The classes are loaded anyway.
        }
        admin.shutdown();
        Object arguments = Arrays.copyOfRange(args, 1, args.length);
        Class.forName(args[0]).getMethod("main", String[].class).invoke(null, arguments);
    }
}
