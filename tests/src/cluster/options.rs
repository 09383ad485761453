//! What a cluster is made of.

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, ArgMatches};

use crate::binaries::Binaries;

/// The command line's option for further lines of each member's conf, for [`Options::with_arguments`].
pub fn conf_argument() -> Arg {
    Arg::new("conf")
        .long("conf")
        .value_name("KEY=VALUE")
        .action(ArgAction::Append)
        .help("A line more in each member's conf")
}

/// Bytes that a member may log in a test. A test has a few dozen faults at most, so this is plenty.
const LOG_MAX: u64 = 2 << 20;

/// Where a member runs.
#[derive(Debug, Clone)]
pub struct Site {
    /// Its address for clients and members.
    pub host: String,
    /// Words in front of its command line, such as those that enter a network namespace.
    pub enter: Vec<String>,
}

impl Default for Site {
    fn default() -> Site {
        Site {
            host: "127.0.0.1".to_owned(),
            enter: Vec::new(),
        }
    }
}

/// What a cluster is made of.
#[derive(Debug, Clone)]
pub struct Options {
    /// The programs with which all members and nameservers start; `None` for those under test.
    pub programs: Option<Binaries>,
    /// Members of the group.
    pub members: usize,
    /// Nameservers.
    pub nameservers: usize,
    /// Segment size; small, so that a test fills several.
    pub segment_bytes: u64,
    /// The host of the one address over which the leader is reached (`leaderEndpoint`).
    pub leader_endpoint: Option<String>,
    /// Further lines of each member's conf.
    pub conf: Vec<(String, String)>,
    /// Where each member runs; members beyond the list run here.
    pub sites: Vec<Site>,
    /// The address by which members and clients reach the nameservers.
    pub nameserver_host: String,
    /// Gives each member's store a file system of its own with so many bytes.
    pub disk_bytes: Option<u64>,
    /// A member that logs more bytes than this repeats something without end, and the test fails.
    pub log_bytes_max: u64,
    /// Lets a test make the flushes of members slow or fail and shift their clocks, see
    /// [`crate::fault::Library`].
    pub faulty: bool,
    /// Enforces TLS on all ports and access control, see [`crate::secure`].
    pub secure: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options::stock().steady()
    }
}

impl Options {
    /// Three members with the product's election timeouts, for benchmarks and tests of failover.
    pub fn stock() -> Options {
        Options {
            programs: None,
            members: 3,
            nameservers: 1,
            segment_bytes: 16 << 20,
            leader_endpoint: None,
            conf: Vec::new(),
            sites: Vec::new(),
            nameserver_host: Site::default().host,
            disk_bytes: None,
            log_bytes_max: LOG_MAX,
            faulty: false,
            secure: false,
        }
    }

    /// The programs with which all members and nameservers start.
    pub(super) fn programs(&self) -> Result<Binaries> {
        match &self.programs {
            Some(programs) => Ok(programs.clone()),
            None => Binaries::locate().cloned(),
        }
    }

    /// One member only.
    pub fn single() -> Options {
        Options {
            members: 1,
            ..Options::stock()
        }
    }

    /// Longer election timeouts, so that a group does not elect because the machine stalls for up to a second. Not for tests that
    /// measure how soon another member leads.
    #[must_use]
    pub fn steady(self) -> Options {
        self.with("raftElectionTimeoutMinMs", "700")
            .with("raftElectionTimeoutMaxMs", "1000")
    }

    /// Has expired segments deleted promptly, at any hour.
    #[must_use]
    pub fn prompt_retention(self) -> Options {
        let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
        self.with("deleteWhen", &hours.join(";"))
            .with("cleanResourceInterval", "100")
            .with("deleteCommitLogFilesInterval", "0")
    }

    /// Adds a line to each member's conf.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Options {
        self.conf.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Adds the lines that the command line asks for ([`conf_argument`]).
    pub fn with_arguments(mut self, matches: &ArgMatches) -> Result<Options> {
        for line in matches.get_many::<String>("conf").into_iter().flatten() {
            let pair = line.split_once('=');
            let (key, value) = pair.with_context(|| format!("--conf {line}: not KEY=VALUE"))?;
            self = self.with(key, value);
        }
        Ok(self)
    }
}
