import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;

/** Credits each payment and each point once, however often it is delivered. */
public final class Ledger {
    private static final String GROUP = "ledger";
    private static final String RECORD =
        "INSERT INTO inbox (consumer_group, topic, message_key) VALUES (?, ?, ?)"
            + " ON CONFLICT DO NOTHING";
    private static final String CREDIT = "INSERT INTO balances VALUES (?, ?, ?)"
        + " ON CONFLICT (topic, account) DO UPDATE"
        + " SET balance = balances.balance + excluded.balance";
    /** An application would use a connection pool. */
    private static final ThreadLocal<Connection> CONNECTION = new ThreadLocal<>();

    private Ledger() {
    }

    public static void main(String[] args) throws Exception {
        boolean usesInbox = !List.of(args).contains("--no-inbox");
        Clients.consume(GROUP, message -> apply(message, usesInbox), "payments", "points");
    }

    /** The inbox row and the effect commit together, and only then is the message acknowledged. */
    private static void apply(MessageExt message, boolean usesInbox) {
        String topic = message.getTopic();
        String[] words = new String(message.getBody(), UTF_8).split(" ");
        int account = Integer.parseInt(words[0]);
        long amount = Long.parseLong(words[1]);
        try {
            Connection db = connection();
            // A concurrent delivery of the same message waits here for this transaction.
            if (!usesInbox || update(db, RECORD, GROUP, topic, Clients.key(message)) == 1) {
                update(db, CREDIT, topic, account, amount);
            }
            db.commit();
        } catch (SQLException failure) {
            disconnect(failure);
            throw new IllegalStateException(failure);
        }
    }

    private static int update(Connection db, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = db.prepareStatement(sql)) {
            for (int i = 0; i < values.length; i++) {
                statement.setObject(i + 1, values[i]);
            }
            return statement.executeUpdate();
        }
    }

    private static Connection connection() throws SQLException {
        if (CONNECTION.get() == null) {
            String user = System.getenv("PGUSER");
            String password = System.getenv("PGPASSWORD");
            Connection db = DriverManager.getConnection(System.getenv("JDBC_URL"), user, password);
            db.setAutoCommit(false);
            CONNECTION.set(db);
        }
        return CONNECTION.get();
    }

    /** Closing the connection rolls its transaction back. */
    private static void disconnect(SQLException cause) {
        try (Connection db = CONNECTION.get()) {
            CONNECTION.remove();
        } catch (SQLException failure) {
            cause.addSuppressed(failure);
        }
    }
}
