//! Instructions for the user, and the live status of a cluster in the foreground.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use super::layout::{Layout, Server, group_name};
use super::terminal::{self, quoted, say};

pub(super) struct Member {
    pub(super) server: Server,
    pub(super) pid: i32,
    /// `None` while it is running.
    pub(super) restart_in: Option<Duration>,
    /// `leader`, `voter` or `learner`, if it responds.
    pub(super) role: Option<String>,
    pub(super) term: u64,
    /// The index of the last entry that it knows to be committed.
    pub(super) entries: u64,
}

impl Member {
    fn row(&self) -> String {
        let state = match (&self.restart_in, self.role.as_deref()) {
            (Some(time), _) => format!("down, restarting in {} s", time.as_secs() + 1),
            (None, Some("voter")) => "follower".to_owned(),
            (None, role) => role.unwrap_or("starting").to_owned(),
        };
        format!("  {}  process {:<8} {state}\n", self.server, self.pid)
    }

    fn event(&self, term: u64) -> String {
        let (server, pid) = (self.server, self.pid);
        match (&self.restart_in, self.role.as_deref()) {
            (Some(_), _) => format!("{server} is down"),
            (None, Some("leader")) => format!("{server} leads in term {term}, process {pid}"),
            (None, Some(_)) => format!("{server} follows, process {pid}"),
            (None, None) => format!("{server} starts, process {pid}"),
        }
    }
}

/// A terminal shows the current status; a file or a pipe gets a line for each change.
pub(super) struct Screen {
    is_terminal: bool,
    /// The lines of the last status.
    shown: Vec<String>,
}

impl Screen {
    pub(super) fn open(layout: &Layout, grpc: Option<String>, console_url: &str) -> Screen {
        let program = std::env::args_os().next().unwrap_or_default();
        let program = quoted(&program.to_string_lossy());
        let (namesrv, dir) = (layout.namesrv_address(), &layout.dir);
        let grpc = grpc.map(|address| format!("The gRPC endpoint for 5.x SDKs is {address}.\n"));
        let (grpc, security) = (grpc.unwrap_or_default(), security_usage(layout));
        let members = if layout.has_standby() { "six" } else { "three" };
        say(&format!(
            "A nameserver and {members} members run. Remoting clients find them at {namesrv}.\n\
             {grpc}The web console is at {console_url}\n\
             {security}In another terminal:\n\n\
             \x20 export NAMESRV_ADDR={namesrv}\n\
             \x20 {program} quickstart producer       # sends 1,000 messages\n\
             \x20 {program} quickstart consumer       # receives them\n\
             \x20 {program} admin clusterList         # mqadmin\n\
             \x20 kill -9 PROCESS                     # of the leader: another member takes over\n\n\
             Ctrl-C stops them. Stores, config files and logs stay in {dir}.\n"
        ));
        Screen {
            is_terminal: stdout().is_terminal(),
            shown: Vec::new(),
        }
    }

    pub(super) fn show(&mut self, members: &[Member]) {
        let term = members.iter().map(|it| it.term).max().unwrap_or_default();
        let entries = members
            .iter()
            .map(|it| it.entries)
            .max()
            .unwrap_or_default();
        if self.is_terminal {
            let group = group_name(0);
            let mut lines = vec![format!(
                "{group}, term {term}, {entries} log entries committed\n"
            )];
            lines.extend(members.iter().map(Member::row));
            // Moves the cursor up to the last status, and clears the screen from there.
            let clear = match self.shown.len() {
                0 => String::new(),
                count => format!("\x1b[{count}A\x1b[J"),
            };
            terminal::write(&(clear + &lines.concat()));
            self.shown = lines;
        } else {
            let lines = Vec::from_iter(members.iter().map(|it| it.event(term)));
            for line in lines.iter().filter(|line| !self.shown.contains(line)) {
                say(line);
            }
            self.shown = lines;
        }
    }
}

/// How to use a secure cluster; empty for any other.
pub(super) fn security_usage(layout: &Layout) -> String {
    if !layout.options.is_secure {
        return String::new();
    }
    let (dir, namesrv) = (&layout.dir, layout.namesrv_address());
    let script = quoted(&format!("{dir}/security/admin/env.sh"));
    format!(
        "Access control is on. To use the tools as the admin, and to add a user for an application:
  . {script}; export NAMESRV_ADDR={namesrv}
  mqadmin createUser -c RaftCluster -u shop -p PASSWORD
  mqadmin createAcl -c RaftCluster -s User:shop -r Topic:orders,Group:shop -a Pub,Sub -d Allow
TLS clients trust {dir}/security/ca.pem
The admin's login for the web console is in {dir}/security/admin/conf/tools.yml
"
    )
}
