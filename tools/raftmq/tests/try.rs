//! A try as a new user has it: one program, from nothing to messages, a failover, and the end.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftmq");
const PATIENCE: Duration = Duration::from_secs(60);

/// A running `raftmq try`. It is killed when a test fails, and its members end with it.
struct Try {
    process: Child,
    lines: Receiver<String>,
}

impl Try {
    /// Waits for a line with some words.
    fn line(&self, words: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(PATIENCE);
            let line = line.unwrap_or_else(|_| panic!("no line with {words:?}"));
            println!("{line}");
            if line.contains(words) {
                return line;
            }
        }
    }

    /// Waits until each of the texts has been in a line, in any order.
    fn lines_with(&self, texts: &[&str]) {
        let mut missing = texts.to_vec();
        while !missing.is_empty() {
            let line = self.lines.recv_timeout(PATIENCE);
            let line = line.unwrap_or_else(|_| panic!("no lines with {missing:?}"));
            println!("{line}");
            missing.retain(|text| !line.contains(text));
        }
    }

    fn signal(&self, process: &str, signal: &str) {
        let status = Command::new("kill").args([signal, process]).status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "kill {signal} {process}"
        );
    }
}

impl Drop for Try {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// A port with free ones above it. Each test has its own range, as they run in parallel.
fn port_base(range: std::ops::Range<u16>) -> Option<u16> {
    let free =
        |base: &u16| (0..=53).all(|above| TcpListener::bind(("127.0.0.1", base + above)).is_ok());
    range.step_by(60).find(free)
}

/// Waits until a server responds to the preface of HTTP/2 with its SETTINGS frame.
fn wait_for_http2(address: &str) {
    let frame_type = || -> std::io::Result<u8> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")?;
        let mut header = [0; 9];
        stream.read_exact(&mut header)?;
        Ok(header[3])
    };
    let deadline = Instant::now() + PATIENCE;
    while !matches!(frame_type(), Ok(4)) {
        assert!(Instant::now() < deadline, "{address}: {:?}", frame_type());
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

/// Has the console kill the leader, and returns its ID.
fn kill_leader(console: &str) -> char {
    let body = r#"{"broker":"RaftNode00"}"#;
    let request = format!(
        "POST /api/cluster/kill-leader HTTP/1.0\r\nHost: {console}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut response = String::new();
    let exchanged = TcpStream::connect(console).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)
    });
    let member = response.split_once(r#"{"member":"#);
    let member = member.and_then(|(_, rest)| rest.chars().next());
    member.unwrap_or_else(|| panic!("{exchanged:?}: {response}"))
}

#[test]
fn one_program_from_nothing_to_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    let port = port_base(21_000..21_900).unwrap();
    let base = port.to_string();
    let mut process = Command::new(PROGRAM)
        .args(["try", "--port-base", &base, "--dir"])
        .arg(folder.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (tell, lines) = channel();
    let output = BufReader::new(process.stdout.take().unwrap());
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            // The test may have ended.
            tell.send(line).ok();
        }
    });
    let mut group = Try { process, lines };
    let nameserver = format!("127.0.0.1:{base}");
    let grpc = group.line("gRPC endpoint");
    let grpc = grpc.trim_end_matches('.').rsplit(' ').next().unwrap();
    assert_eq!(grpc, format!("127.0.0.1:{}", port + 7));
    let console = format!("127.0.0.1:{}", port + 8);
    group.line(&format!("web console is at http://{console}/"));
    group.line(&format!("export NAMESRV_ADDR={nameserver}"));
    let leads = group.line("leads in term");
    wait_for_http2(grpc);

    let run = |arguments: &[&str]| {
        let mut command = Command::new(PROGRAM);
        let output = command.args(arguments).env("NAMESRV_ADDR", &nameserver);
        let output = output.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {text}{errors}");
        text
    };
    let sent = run(&["quickstart", "producer", "-c", "10"]);
    assert_eq!(sent.matches("SEND_OK").count(), 10, "{sent}");

    let leader = leads.split_whitespace().next().unwrap().to_owned();
    let process = leads.rsplit(' ').next().unwrap();
    group.signal(process, "-9");
    // The election can end before the killed process has exited.
    group.lines_with(&[&format!("{leader} is down"), "leads in term"]);
    wait_for_http2(grpc);
    run(&["quickstart", "producer", "-c", "10"]);
    let received = run(&["quickstart", "consumer", "-c", "20"]);
    assert!(received.contains("Receive New Messages"), "{received}");
    group.line(&format!("{leader} follows"));

    let killed = kill_leader(&console);
    group.line(&format!("n{killed} is down"));

    group.signal(&group.process.id().to_string(), "-INT");
    group.line("stopping");
    assert!(group.process.wait().unwrap().success());
    let left = Command::new("pgrep").arg("-f").arg(folder.path()).output();
    assert!(left.unwrap().stdout.is_empty(), "a member runs on");
}

/// A cluster in the background, of a binary without other files. It is stopped when a test fails.
struct Background(tempfile::TempDir);

impl Background {
    /// Returns whether the action succeeded, and its output.
    fn run(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(PROGRAM);
        command.args(["try", "--dir"]).arg(self.0.path());
        let output = command
            .args(line.split(' '))
            .env_remove("RAFTMQ_BIN_DIR")
            .output();
        let output = output.unwrap_or_else(|error| panic!("{line}: {error}"));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    fn expect(&self, line: &str, words: &str) -> String {
        let (is_success, text) = self.run(line);
        assert!(is_success && text.contains(words), "{line}: {text}");
        text
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.run("stop");
    }
}

#[test]
fn a_lone_binary_manages_a_cluster_in_the_background() {
    let cluster = Background(tempfile::tempdir().unwrap());
    let port = port_base(22_000..22_420).unwrap();
    let start = format!("start --port-base {port} --set shutdownForwardMs=0");
    cluster.expect(&start, "serving after");
    // mqshutdown finds servers by this name.
    let pid = std::fs::read_to_string(cluster.0.path().join("run/n0.pid")).unwrap();
    let name = std::fs::read_to_string(format!("/proc/{}/comm", pid.trim())).unwrap();
    assert_eq!(name, "mqbroker\n");

    let killed = kill_leader(&format!("127.0.0.1:{}", port + 8));
    let deadline = Instant::now() + PATIENCE;
    // The console restarts the member.
    while !cluster
        .run("status")
        .1
        .contains(&format!("n{killed}: port"))
    {
        assert!(Instant::now() < deadline, "n{killed} was not restarted");
        std::thread::park_timeout(Duration::from_millis(50));
    }
    let stopped = cluster.expect("stop", "stopping namesrv");
    assert!(!stopped.contains("kill -9"), "{stopped}");
    let (is_success, status) = cluster.run("status");
    assert!(!is_success && !status.contains("pid"), "{status}");
}

#[test]
fn a_start_names_the_member_whose_port_is_in_use() {
    let cluster = Background(tempfile::tempdir().unwrap());
    let port = port_base(22_480..22_900).unwrap();
    let start = format!("start --port-base {port} --set shutdownForwardMs=0");
    // n1's Raft port. A new group needs every member, so n0 does not boot either.
    let taken = TcpListener::bind(("127.0.0.1", port + 42)).unwrap();
    let (is_success, text) = cluster.run(&start);
    assert!(!is_success && text.contains("n1 did not start"), "{text}");
    let cause = format!("cannot listen on 0.0.0.0:{}", port + 42);
    assert!(text.contains(&cause), "{text}");

    drop(taken);
    cluster.expect(&start, "serving after");
}

#[test]
fn bash_completes_actions_and_options() {
    for (line, expected) in [
        ("raftmq tr", "try"),
        ("raftmq try kill-l", "kill-leader"),
        ("raftmq try start --sec", "--secure"),
        ("raftmq try restart na", "namesrv"),
        ("raftmq admin topicStatus --to", "--topic"),
        ("raftmq benchmark producer --dur", "--duration"),
        ("raftmq storetool du", "dump"),
        ("raftmq console --po", "--port"),
    ] {
        let script = r#"source <("$0" completion bash); COMP_WORDS=($1)
            COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            _raftmq raftmq "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
        let output = Command::new("bash")
            .args(["-c", script, PROGRAM, line])
            .output();
        let output = output.unwrap();
        assert_eq!(
            output.stdout.trim_ascii(),
            expected.as_bytes(),
            "{output:?}"
        );
    }
}

/// Starts a server. Returns it, and the last word of its first line, which is its address.
fn serve(arguments: &[&str]) -> std::io::Result<(Try, String)> {
    let mut command = Command::new(PROGRAM);
    let mut process = command.args(arguments).stdout(Stdio::piped()).spawn()?;
    let mut line = String::new();
    if let Some(output) = &mut process.stdout {
        BufReader::new(output).read_line(&mut line)?;
    }
    let address = line.split_whitespace().last().unwrap_or_default();
    let lines = channel().1;
    Ok((Try { process, lines }, address.to_owned()))
}

#[test]
fn a_new_console_shows_an_absent_group_until_it_is_forgotten() {
    let folder = tempfile::tempdir().unwrap();
    let (kv, config) = (folder.path().join("kv"), folder.path().join("config"));
    let known = r#"{"configTable":{"KNOWN_BROKER_GROUPS":{"Lost":"RaftCluster"}}}"#;
    std::fs::write(&kv, known).unwrap();
    let keys = "bindAddress=127.0.0.1\nlistenPort=0\nmetricsPromExporterPort=0\nkvConfigPath";
    std::fs::write(&config, format!("{keys}={}", kv.display())).unwrap();
    let (_server, address) = serve(&["nameserver", "-c", config.to_str().unwrap()]).unwrap();
    // It accepts connections, and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let both = format!("{};{address}", silent.local_addr().unwrap());
    let console = |list| serve(&["console", "-p", "0", "-n", list]).unwrap();
    let wait_for = |url: &str, words: &str| {
        let host = url.trim_start_matches("http://").trim_end_matches('/');
        let deadline = Instant::now() + PATIENCE;
        let mut response = String::new();
        while !response.contains(words) {
            assert!(Instant::now() < deadline, "{words} in {response}");
            std::thread::park_timeout(Duration::from_millis(50));
            let mut stream = TcpStream::connect(host).unwrap();
            write!(stream, "GET /api/cluster HTTP/1.0\r\nHost: {host}\r\n\r\n").unwrap();
            response.clear();
            stream.read_to_string(&mut response).unwrap();
        }
    };
    let consoles = [console(&address), console(&both)];
    for (_, url) in &consoles {
        wait_for(url, r#""name":"Lost""#);
        wait_for(url, "no member is registered");
    }
    let forget = ["admin", "forgetBrokerGroup", "-g", "Lost", "-n", &address];
    let forgotten = Command::new(PROGRAM).args(forget).status().unwrap();
    assert!(forgotten.success());
    wait_for(&consoles[0].1, r#""groups":[]"#);
}

#[test]
fn every_program_prints_its_version() {
    for name in [
        "",
        "mqbroker",
        "mqnamesrv",
        "mqadmin",
        "storetool",
        "quickstart",
        "benchmark",
        "console",
    ] {
        let words = name.split_whitespace().chain(["--version"]);
        let output = Command::new(PROGRAM).args(words).output().unwrap();
        let line = format!("{name} {}\n", env!("CARGO_PKG_VERSION"));
        let is_printed = output.stdout.ends_with(line.as_bytes());
        assert!(output.status.success() && is_printed, "{name}: {output:?}");
    }
}
