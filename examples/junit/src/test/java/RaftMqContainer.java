import com.github.dockerjava.api.command.InspectContainerResponse;
import java.io.IOException;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.wait.strategy.Wait;

/** RaftMQ's image on random ports. Copy this class into your tests. */
final class RaftMqContainer extends GenericContainer<RaftMqContainer> {
    private static final int NAMESRV = 9876;
    private static final int BROKER = 10911;
    private static final int GRPC = 8081;
    private static final String ADVERTISE =
        "mqadmin updateBrokerConfig -b localhost:10911 -k brokerIP1 -v $0\n"
            + "mqadmin updateBrokerConfig -b localhost:10911 -k advertisedPort -v $1\n"
            + "until mqadmin topicRoute -n localhost:9876 -t SELF_TEST_TOPIC | grep :$1; do\n"
            + "  sleep 0.1\n"
            + "done";

    /** The options are those of {@code raftmq standalone}. */
    RaftMqContainer(String image, String... options) {
        super(image);
        withCommand(options).withExposedPorts(NAMESRV, BROKER, GRPC);
        waitingFor(Wait.forLogMessage("ready .*", 1));
    }

    String nameserver() {
        return getHost() + ":" + getMappedPort(NAMESRV);
    }

    String grpcEndpoint() {
        return getHost() + ":" + getMappedPort(GRPC);
    }

    /** Remoting clients connect to the address in the routes, which must have the mapped port. */
    @Override
    protected void containerIsStarted(InspectContainerResponse info) {
        String port = getMappedPort(BROKER).toString();
        try {
            var result = execInContainer("timeout", "30", "sh", "-ec", ADVERTISE, getHost(), port);
            if (result.getExitCode() != 0) {
                throw new IOException(result.getStderr());
            }
        } catch (IOException | InterruptedException cause) {
            throw new IllegalStateException("cannot advertise the mapped port", cause);
        }
    }
}
