import java.util.List;
import java.util.TreeSet;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.remoting.protocol.body.AclInfo;
import org.apache.rocketmq.remoting.protocol.body.UserInfo;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * The calls behind the ACL page of RocketMQ's dashboard, which sends each to every address of a
 * broker group. Prints {@code @shown} with what the page would list after each step.
 */
public final class ConsoleAcl {
    private static final String USER = "console-user";
    private static final String SUBJECT = "User:" + USER;

    private interface Step {
        void run(String address) throws Exception;
    }

    private final DefaultMQAdminExt admin;
    private final List<String> addresses;

    private ConsoleAcl(DefaultMQAdminExt admin) throws Exception {
        this.admin = admin;
        addresses = List.copyOf(admin.examineBrokerClusterInfo().getBrokerAddrTable().values()
            .iterator().next().getBrokerAddrs().values());
    }

    public static void main(String[] args) throws Exception {
        Wire wire = new Wire(args);
        SessionCredentials login = new SessionCredentials(wire.text("user"), wire.text("password"));
        DefaultMQAdminExt admin = new DefaultMQAdminExt(new AclClientRPCHook(login), 20_000);
        admin.start();
        ConsoleAcl page = new ConsoleAcl(admin);
        UserInfo user = UserInfo.of(USER, wire.text("new-password"), "Normal", "enable");
        page.step("create user", at -> admin.createUser(at, user));
        page.step("create topic entry", at -> admin.createAcl(at, acl("Topic:console", "Pub")));
        page.step("create group entry", at -> admin.createAcl(at, acl("Group:console", "Sub")));
        page.step("update entry", at -> admin.updateAcl(at, acl("Topic:console", "Sub")));
        page.step("delete entry", at -> admin.deleteAcl(at, SUBJECT, "Group:console"));
        // The form returns the password that it was given, which is none.
        UserInfo disabled = UserInfo.of(USER, null, "Normal", "disable");
        page.step("update user", at -> admin.updateUser(at, disabled));
        page.step("delete ACL", at -> admin.deleteAcl(at, SUBJECT, ""));
        page.step("delete user", at -> admin.deleteUser(at, USER));
        System.exit(0);
    }

    private static AclInfo acl(String resource, String action) {
        AclInfo acl =
            AclInfo.of(SUBJECT, List.of(resource), List.of(action), List.of("10.0.0.0/8"), "Allow");
        acl.getPolicies().get(0).setPolicyType("Custom");
        return acl;
    }

    private void step(String name, Step step) throws Exception {
        for (String address : addresses) {
            step.run(address);
        }
        for (String address : addresses) {
            Wire.say("shown", "step", name, "rows", String.join("; ", rows(address)));
        }
    }

    private TreeSet<String> rows(String address) throws Exception {
        TreeSet<String> rows = new TreeSet<>();
        for (UserInfo user : admin.listUser(address, "")) {
            if (user.getUsername().equals(USER)) {
                rows.add(
                    user.getUserType() + " " + user.getUserStatus() + " " + user.getPassword());
            }
        }
        // The search box filters by subject, then by resource. An empty result may be null.
        for (String[] filter : new String[][] {{"console", ""}, {"", "console"}}) {
            List<AclInfo> found = admin.listAcl(address, filter[0], filter[1]);
            for (AclInfo acl : found == null ? List.<AclInfo>of() : found) {
                acl.getPolicies().forEach(policy -> policy.getEntries().forEach(entry -> rows.add(
                    entry.getResource() + " " + entry.getActions() + " " + entry.getSourceIps())));
            }
        }
        return rows;
    }
}
