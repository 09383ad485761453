//! What a try prints: what to do next, and how the group is.

use std::io::{IsTerminal, Write, stdout};
use std::time::Duration;

use crate::confs::{GROUP, TryLayout};

/// A member as it is now.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// Id of its process.
    pub(crate) process: u32,
    /// Time until the member is started again; `None` while it runs.
    pub(crate) back_in: Option<Duration>,
    /// `leader`, `voter` or `learner`, if it answers.
    pub(crate) role: Option<String>,
    pub(crate) term: u64,
    /// Index of the last entry it knows to be committed.
    pub(crate) entries: u64,
}

impl Member {
    fn leads(&self) -> bool {
        self.role.as_deref() == Some("leader")
    }

    fn state(&self) -> String {
        match (&self.back_in, self.role.as_deref()) {
            (Some(time), _) => format!("down, is started again in {} s", time.as_secs() + 1),
            (None, Some("voter")) => "follower".to_owned(),
            (None, Some(role)) => role.to_owned(),
            (None, None) => "starts".to_owned(),
        }
    }
}

/// A terminal shows the group as it is; a file or a pipe gets a line for each change.
pub(crate) struct Screen {
    places: TryLayout,
    console_url: String,
    live: bool,
    served: bool,
    /// Lines of the last picture, to be overwritten.
    drawn: usize,
    /// The line that was last printed for each member.
    told: Vec<String>,
}

impl Screen {
    pub(crate) fn new(places: &TryLayout, console_url: String) -> Self {
        Screen {
            places: places.clone(),
            console_url,
            live: stdout().is_terminal(),
            served: false,
            drawn: 0,
            told: Vec::new(),
        }
    }

    /// Whether the group has had a leader.
    pub(crate) fn has_served(&self) -> bool {
        self.served
    }

    pub(crate) fn show(&mut self, members: &[Member]) {
        if !self.served && members.iter().any(Member::leads) {
            self.served = true;
            say(&self.next_steps());
        }
        if !self.served {
            return;
        }
        let term = members.iter().map(|member| member.term).max();
        let entries = members.iter().map(|member| member.entries).max();
        let (term, entries) = (term.unwrap_or_default(), entries.unwrap_or_default());
        if self.live {
            let mut text = format!("{GROUP}, term {term}, {entries} log entries committed\n");
            for member in members {
                let (name, process, state) = (&member.name, member.process, member.state());
                text.push_str(&format!("  {name}  process {process:<8} {state}\n"));
            }
            // Moves the cursor up to the first line of the last picture, and clears everything from
            // there.
            let up = match self.drawn {
                0 => String::new(),
                lines => format!("\x1b[{lines}A\x1b[J"),
            };
            self.drawn = text.lines().count();
            say(&(up + &text));
            return;
        }
        let state = |member: &Member| match &member.back_in {
            Some(_) => format!("{} is down", member.name),
            None if member.leads() => {
                format!(
                    "{} leads in term {term}, process {}",
                    member.name, member.process
                )
            }
            None => match &member.role {
                Some(_) => format!("{} follows, process {}", member.name, member.process),
                None => format!("{} starts, process {}", member.name, member.process),
            },
        };
        let now: Vec<String> = members.iter().map(state).collect();
        for line in now.iter().filter(|line| !self.told.contains(line)) {
            say(&format!("{line}\n"));
        }
        self.told = now;
    }

    fn next_steps(&self) -> String {
        let program = std::env::args()
            .next()
            .unwrap_or_else(|| "raftmq".to_owned());
        let (nameserver, folder) = (self.places.nameserver(), self.places.folder.display());
        let console = &self.console_url;
        let grpc = self.places.grpc().map_or_else(String::new, |address| {
            format!("The gRPC endpoint for 5.x SDKs is {address}.\n")
        });
        format!(
            "A nameserver and three members run. Remoting clients find them at {nameserver}.\n\
             {grpc}The web console is at {console}\n\
             In another terminal:\n\n\
             \x20 export NAMESRV_ADDR={nameserver}\n\
             \x20 {program} quickstart producer       # sends 1,000 messages\n\
             \x20 {program} quickstart consumer       # receives them\n\
             \x20 {program} admin clusterList         # mqadmin\n\
             \x20 kill -9 PROCESS                     # of the leader: another member leads at once\n\n\
             Ctrl-C stops them. Stores, confs and logs stay in {folder}.\n\n"
        )
    }

    pub(crate) fn end(&self) {
        say("stopping\n");
    }
}

/// The output may be closed; the group serves all the same.
fn say(text: &str) {
    let mut out = stdout().lock();
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}
