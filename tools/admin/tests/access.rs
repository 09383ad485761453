//! The tools as processes, with credentials and TLS, against a server that checks signatures.

#![allow(
    clippy::unwrap_used,
    reason = "a test says what is wrong by failing here"
)]

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::properties_file;
use raftmq_proto::signature::{self, Secret};
use raftmq_remoting::{Handler, Responder, Server, ServerOptions};
use raftmq_tls::{Acceptor, Settings};
use serde_json::{Value, json};

const SIGNED: [(&str, &str); 2] = [
    ("RAFTMQ_ACCESS_KEY", "admin"),
    ("RAFTMQ_SECRET_KEY", "12345678"),
];

/// Nameserver and broker at one address.
struct Fake {
    secret: Secret,
    /// By request code; other requests are not supported.
    responses: Mutex<BTreeMap<i32, RemotingCommand>>,
    /// Code, fields and body of the accepted requests.
    log: Mutex<Vec<Value>>,
}

impl Handler for Fake {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let response = self.responses.lock().unwrap().get(&request.code).cloned();
        let response = response.unwrap_or_else(|| RemotingCommand::failure(3, "not supported"));
        if request.code == request::GET_BROKER_CLUSTER_INFO {
            return responder.reply(response);
        }
        // A command for a cluster asks the nameserver for absent broker groups this way.
        if request
            .ext_fields
            .get(raftmq_proto::absent::FIELD)
            .is_some()
        {
            let no_route = RemotingCommand::failure(response::TOPIC_NOT_EXIST, "no route");
            return responder.reply(no_route);
        }
        if !signature::verify(&request, &self.secret) {
            let remark = "check signature failed.";
            return responder.reply(RemotingCommand::failure(response::NO_PERMISSION, remark));
        }
        let mut fields: BTreeMap<_, _> = request.ext_fields.iter().collect();
        fields.retain(|name, _| ![signature::ACCESS_KEY, signature::SIGNATURE].contains(name));
        let body: Value = serde_json::from_slice(&request.body.to_bytes()).unwrap_or_default();
        self.log
            .lock()
            .unwrap()
            .push(json!([request.code, fields, body]));
        responder.reply(response);
    }
}

struct Running {
    _server: Server,
    fake: Arc<Fake>,
    address: String,
}

impl Running {
    fn start(secret: &str, tls: Option<Acceptor>) -> Running {
        let changes = [50, 51, 53, 3001, 3002, 3003, 3004, 3006, 3007, 3008, 3009];
        let fake = Arc::new(Fake {
            secret: Secret::new(secret),
            responses: Mutex::new(
                changes
                    .map(|code| (code, RemotingCommand::success()))
                    .into(),
            ),
            log: Mutex::default(),
        });
        let options = ServerOptions {
            tls,
            ..ServerOptions::new((Ipv4Addr::LOCALHOST, 0).into())
        };
        let server = Server::bind(options, Arc::clone(&fake) as _).unwrap();
        let running = Running {
            address: server.local_addr().to_string(),
            _server: server,
            fake,
        };
        let members = json!({"0": running.address});
        let group = json!({"brokerName": "G", "cluster": "C", "brokerAddrs": members});
        let info = json!({"brokerAddrTable": {"G": group}, "clusterAddrTable": {"C": ["G"]}});
        running.respond(request::GET_BROKER_CLUSTER_INFO, &info);
        running
    }

    fn respond(&self, code: i32, body: &Value) {
        let response = RemotingCommand::success().with_body(body.to_string().into_bytes());
        self.fake.responses.lock().unwrap().insert(code, response);
    }

    fn take_log(&self) -> Value {
        std::mem::take(&mut *self.fake.log.lock().unwrap()).into()
    }

    fn run(&self, line: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        mqadmin(&format!("{line} -n {}", self.address), variables, "")
    }
}

/// Standard output, or after a failure both outputs.
fn tool(
    program: &str,
    line: &str,
    variables: &[(&str, &str)],
    input: &str,
) -> Result<String, String> {
    let mut command = Command::new(program);
    command
        .args(line.split_whitespace())
        .env_clear()
        .envs(variables.iter().copied());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that reads nothing may have exited.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    match output.status.success() {
        true => Ok(text(output.stdout)),
        false => Err(text(output.stdout) + &text(output.stderr)),
    }
}

fn mqadmin(line: &str, variables: &[(&str, &str)], input: &str) -> Result<String, String> {
    tool(env!("CARGO_BIN_EXE_mqadmin"), line, variables, input)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_sent_in_rocketmq_s_format() {
    let server = Running::start("12345678", None);
    let (user, subject) = (json!({"username": "a"}), json!({"subject": "User:a"}));
    let entry = |resource| json!({"resource": resource, "actions": ["Pub", "Sub"], "sourceIps": [], "decision": "Deny"});
    let policies = json!([{"entries": [entry("Topic:T"), entry("Group:g")]}]);
    let delete = |resource| json!([3008, {"subject": "User:a", "resource": resource}, null]);
    let account =
        json!({"accessKey": "k", "secretKey": "pa ss", "admin": "false", "topicPerms": "T=PUB"});
    for (line, printed, requests) in [
        (
            "createUser -u a -p - -t Super",
            "create user to",
            json!([[3001, user, {"username": "a", "password": "pa ss", "userType": "Super"}]]),
        ),
        (
            "updateUser -u a -s disable",
            "update user to",
            json!([[3002, user, {"username": "a", "userStatus": "disable"}]]),
        ),
        (
            "deleteUser -u a",
            "delete user to",
            json!([[3003, user, null]]),
        ),
        (
            "createAcl -s User:a -r Topic:T,Group:g -a Pub,Sub -d Deny",
            "create acl to",
            json!([[3006, subject, {"subject": "User:a", "policies": policies}]]),
        ),
        (
            "deleteAcl -s User:a",
            "delete acl to",
            json!([[3008, subject, null]]),
        ),
        (
            "deleteAcl -s User:a -r Topic:T,Group:g",
            "delete acl to",
            json!([delete("Topic:T"), delete("Group:g")]),
        ),
        (
            "updateAclConfig -a k -s - -t T=PUB",
            "create or update plain access config to",
            json!([[50, account, null]]),
        ),
        (
            "deleteAccessConfig -a k",
            "delete plain access config account from",
            json!([[51, {"accessKey": "k"}, null]]),
        ),
        (
            "updateGlobalWhiteAddr -g 10.0.0.*",
            "update global white remote addresses to",
            json!([[53, {"globalWhiteAddrs": "10.0.0.*"}, null]]),
        ),
    ] {
        let line = format!("{line} -c C -n {}", server.address);
        let output = mqadmin(&line, &SIGNED, "\u{feff}pa ss\r\n").unwrap();
        assert_has(&output, &format!("{printed} {} success.\n", server.address));
        assert_eq!(server.take_log(), requests, "{line}");
    }
    for (line, cause) in [
        ("deleteAcl -c C -s User:a -r=", "option -r is empty"),
        ("updateUser -c C -u a", "nothing to change"),
        ("createUser -c C -u a -p -", "is empty"),
        ("createUser -c C -u a -p hidden hidden", "quote a value"),
    ] {
        let failure = server.run(line, &SIGNED).unwrap_err();
        assert_has(&failure, cause);
        assert!(!failure.contains("hidden"), "{failure}");
    }
    assert_eq!(server.take_log(), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_have_rocketmq_s_columns_and_no_password() {
    let server = Running::start("12345678", None);
    let user = json!({"username": "a", "password": "hidden", "userType": "Normal", "userStatus": "enable"});
    server.respond(request::AUTH_GET_USER, &user);
    let entry = json!({"resource": "*", "actions": ["Pub", "Sub"], "sourceIps": ["::1"], "decision": "Allow"});
    let policy = json!({"policyType": "Default", "entries": [entry]});
    server.respond(
        request::AUTH_LIST_ACL,
        &json!([{"subject": "User:a", "policies": [policy]}]),
    );
    let files = r#"{"plain_acl.yml":{"counter":4,"timestamp":1000}}"#;
    let versions = RemotingCommand::success().with_field("allAclFileVersion", files);
    server.fake.responses.lock().unwrap().insert(52, versions);
    let words = |line: &str| {
        let output = server.run(line, &SIGNED).unwrap();
        output.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        words("getUser -c C -u a"),
        "#UserName #Password #UserType #UserStatus a ****** Normal enable"
    );
    let as_json = words("getUser -c C -u a --json");
    assert!(as_json.contains("Normal") && !as_json.contains("hidden"));
    assert_has(
        &words("listAcl -c C -r *"),
        "#Decision User:a Default * [Pub, Sub] [::1] Allow",
    );
    assert_eq!(
        server.take_log()[2],
        json!([3010, {"resourceFilter": "*"}, null])
    );
    assert_eq!(words("getAcl -c C -s User:nobody"), "");
    assert_has(&words("clusterAclConfigVersion -c C"), "plain_acl.yml 4 19");
}

#[tokio::test(flavor = "multi_thread")]
async fn copying_a_new_user_needs_its_password() {
    let [from, to] = [(); 2].map(|()| Running::start("12345678", None));
    from.respond(
        request::AUTH_LIST_USER,
        &json!([{"username": "a"}, {"username": "b"}]),
    );
    let between = format!("-f {} -t {}", from.address, to.address);
    let line = format!("copyUser {between} --passwords -");
    let failure = mqadmin(&line, &SIGNED, "\u{feff}# users\r\nb = x=\\y \r\n").unwrap_err();
    assert_has(&failure, "copy user of b from");
    assert_has(&failure, "does not return passwords: a;");
    let created = json!({"username": "b", "password": "x=\\y"});
    assert_eq!(to.take_log()[2], json!([3001, {"username": "b"}, created]));
    let failure = mqadmin(&line, &SIGNED, "a=1\nhidden\n").unwrap_err();
    assert!(failure.contains("line 2") && !failure.contains("hidden"));

    to.respond(request::AUTH_GET_USER, &json!({"username": "a"}));
    mqadmin(&line, &SIGNED, "").unwrap();
    assert_eq!(
        to.take_log()[1],
        json!([3002, {"username": "a"}, {"username": "a"}])
    );
    let acl = json!({"subject": "User:a", "policies": []});
    from.respond(request::AUTH_GET_ACL, &acl);
    mqadmin(&format!("copyAcl {between} -s User:a"), &SIGNED, "").unwrap();
    assert_eq!(to.take_log()[1], json!([3006, {"subject": "User:a"}, acl]));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_tool_says_what_to_set_after_a_rejection() {
    let server = Running::start("another secret", None);
    for (program, line) in [
        (env!("CARGO_BIN_EXE_mqadmin"), "listUser -c C"),
        (env!("CARGO_BIN_EXE_mqadmin"), "doctor"),
        (env!("CARGO_BIN_EXE_quickstart"), "producer"),
        (env!("CARGO_BIN_EXE_benchmark"), "producer -w 1"),
    ] {
        let line = format!("{line} -n {}", server.address);
        let anonymous = tool(program, &line, &[], "").unwrap_err();
        assert_has(&anonymous, "requires credentials, and none are set");
        assert!(!anonymous.contains("not respond") && !anonymous.contains("no member"));
        let wrong = tool(program, &line, &SIGNED, "").unwrap_err();
        assert_has(&wrong, "check signature failed");
        assert_has(&wrong, "permissions of user 'admin'");
    }
    let line = format!("producer -a true --ak bob --sk x -n {}", server.address);
    let failure = tool(env!("CARGO_BIN_EXE_benchmark"), &line, &SIGNED, "");
    assert_has(&failure.unwrap_err(), "user 'bob'");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_only_for_a_cluster_that_is_partly_secured() {
    let server = Running::start("12345678", None);
    let member = |id, role| json!({"id": id, "role": role, "answers": true, "address": "h:1"});
    let members = [member(0, "leader"), member(1, "voter"), member(2, "voter")];
    server.respond(request::RAFT_MEMBER_STATUS, &json!({"members": members}));
    server.respond(request::GET_NAMESRV_CONFIG, &json!(0));
    let older = server.run("doctor", &SIGNED).unwrap();
    assert_has(
        &older,
        "nothing is wrong with 1 broker group(s)\n advice: consumer groups were",
    );
    server.respond(request::RAFT_DIAGNOSE_ALL, &json!({}));
    let status = |access| json!({"access": access, "raftTlsMode": "disabled"});
    server.respond(request::RAFT_SECURITY_STATUS, &status("off"));
    let open = server.run("doctor", &SIGNED).unwrap();
    assert_eq!(open.matches(" advice: ").count(), 1, "{open}");
    server.respond(request::RAFT_SECURITY_STATUS, &status("enforce"));
    assert_has(&server.run("doctor", &SIGNED).unwrap_err(), "the Raft port");
}

/// All files below a directory. Each of them, and each directory, must be private.
fn private_files(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mode = directory.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "{}", directory.display());
    if directory.is_file() {
        let text = std::fs::read_to_string(directory).unwrap();
        return [(directory.to_owned(), text)].into();
    }
    let entries = std::fs::read_dir(directory).unwrap();
    entries
        .flat_map(|it| private_files(&it.unwrap().path()))
        .collect()
}

#[test]
fn init_security_keeps_cas_and_passwords() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("security");
    let init = |rest: &str| {
        mqadmin(
            &format!("initSecurity -d {} {rest}", root.display()),
            &[],
            "",
        )
    };
    for bad in ["../up", "..", "a/b", "mq:9876", "10.0.0.256", "admin", "*"] {
        assert_has(&init(&format!("--hosts mq1,{bad}")).unwrap_err(), bad);
    }
    assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);

    let output = init("--hosts mq1,::1 --install-dir /etc/mq/").unwrap();
    let first = private_files(&root);
    let config = &first[&root.join("mq1/broker.conf")];
    assert_has(config, "\nraftTlsKeyPath=/etc/mq/raft.key\n");
    for file in ["admin/conf/tools.yml", "inner.yml"] {
        let user = raftmq_access::read_tools_file(&root.join(file)).unwrap();
        let secret = user.unwrap().secret;
        assert_has(config, secret.expose());
        assert_has(&first[&root.join("::1/namesrv_acl.yml")], secret.expose());
        assert!(secret.expose().len() == 40 && !output.contains(secret.expose()));
    }
    let changed = || {
        let now = private_files(&root);
        let changed = first.iter().filter(|(path, text)| now[*path] != **text);
        let names = changed.map(|(path, _)| path.strip_prefix(&root).unwrap().to_str().unwrap());
        names.collect::<Vec<_>>().join(" ")
    };
    init("--hosts mq1,mq2").unwrap();
    assert!(root.join("mq2/server.key").exists());
    assert_eq!(changed(), "");
    init("--hosts mq1 --renew").unwrap();
    assert_eq!(
        changed(),
        "mq1/raft.key mq1/raft.pem mq1/server.key mq1/server.pem"
    );
    for lost in ["inner.yml", "ca.key"] {
        std::fs::remove_file(root.join(lost)).unwrap();
        assert_has(&init("--renew").unwrap_err(), &format!("{lost} is missing"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_init_security_writes_connects_mqadmin_over_verified_tls() {
    let parent = tempfile::tempdir().unwrap();
    let [root, other] = ["ours", "other"].map(|name| parent.path().join(name));
    for root in [&root, &other] {
        let line = format!(
            "initSecurity -d {} --hosts mq1 --alt-names 127.0.0.1",
            root.display()
        );
        mqadmin(&line, &[], "").unwrap();
    }
    let config = std::fs::read(root.join("mq1/namesrv.conf")).unwrap();
    let entries = properties_file::parse(&config).entries.into_iter();
    let own = entries.filter(|it| Settings::is_key(&it.key));
    let own = own.map(|it| (it.key, it.value.replace("permissive", "enforcing")));
    let settings = Settings::read(&[], &own.collect::<Vec<_>>()).unwrap();
    let admin = raftmq_access::read_tools_file(&root.join("admin/conf/tools.yml"));
    let secret = admin.unwrap().unwrap().secret;
    let server = Running::start(secret.expose(), Some(settings.acceptor().unwrap()));

    let script = parent.path().join("run.sh");
    std::fs::write(
        &script,
        ". \"$1/admin/env.sh\"; shift; exec \"$MQADMIN\" \"$@\"",
    )
    .unwrap();
    let run = |root: &Path| {
        let (script, root, address) = (script.display(), root.display(), &server.address);
        let program = [("MQADMIN", env!("CARGO_BIN_EXE_mqadmin"))];
        let line = format!("{script} {root} deleteUser -c C -u a -n {address}");
        tool("/bin/sh", &line, &program, "")
    };
    assert_has(&run(&root).unwrap(), "success");
    assert_has(&run(&other).unwrap_err(), "tls.client.trustCertPath has");
    let plain = server.run("deleteUser -c C -u a", &SIGNED).unwrap_err();
    assert_has(&plain, "-Dtls.enable=true");
}
