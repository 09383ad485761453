//! The recipe for a virtual IP, taken from the documentation as it stands there: keepalived beside each member moves one
//! address to the machine whose member leads.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::binaries::crate_dir;
use crate::cluster::{Cluster, GROUP};
use crate::process::Process;

/// The address in the recipe.
pub const ADDRESS: &str = "10.0.0.100";
/// Network interfaces of [`Network::join`](crate::network::Network::join), on which the address moves.
pub(crate) const LAN: &str = "lan";

/// A keepalived for each member.
#[derive(Debug)]
pub struct VirtualIp {
    keepers: Vec<Process>,
}

impl VirtualIp {
    /// Starts one beside each member of a cluster whose endpoint is at [`ADDRESS`].
    pub fn start(cluster: &Cluster) -> Result<VirtualIp> {
        let endpoint = cluster.endpoint.as_deref();
        let is_there = endpoint.is_some_and(|endpoint| endpoint.starts_with(ADDRESS));
        ensure!(is_there, "the endpoint is at another address");
        let recipe = recipe()?;
        let mut keepers = Vec::new();
        for member in &cluster.members {
            let mut conf = recipe.clone();
            for (theirs, ours) in [
                ("group=RaftNode00", &format!("group={GROUP}")),
                ("interface eth0", &format!("interface {LAN}")),
                ("priority 100", &format!("priority {}", 100 - member.number)),
            ] {
                ensure!(conf.contains(theirs), "the recipe has no {theirs}");
                conf = conf.replace(theirs, ours);
            }
            let file = |suffix: &str| {
                let name = format!("keepalived-n{}.{suffix}", member.number);
                cluster.root().join(name)
            };
            std::fs::write(file("conf"), conf).context("write a keepalived.conf")?;
            let (first, others) = member.site.enter.split_first().context("a namespace")?;
            let mut command = Command::new(first);
            command
                .args(others)
                .args(["keepalived", "--dont-fork", "--log-console", "--vrrp"])
                .args([Path::new("--use-file"), &file("conf")])
                .args([Path::new("--pid"), &file("pid")])
                .args([Path::new("--vrrp_pid"), &file("vrrp.pid")]);
            keepers.push(Process::spawn(command, &file("out"))?);
        }
        Ok(VirtualIp { keepers })
    }

    /// Fails if one has ended.
    pub fn require_running(&mut self) -> Result<()> {
        for keeper in &mut self.keepers {
            let log = keeper.log().to_owned();
            ensure!(
                keeper.is_running(),
                "keepalived has ended: {}",
                crate::process::tail(&log, 20)
            );
        }
        Ok(())
    }
}

/// `keepalived.conf` of docs/leader-endpoint.md.
fn recipe() -> Result<String> {
    let path = crate_dir().join("../docs/leader-endpoint.md");
    let text = std::fs::read_to_string(path).context("read docs/leader-endpoint.md")?;
    let mut blocks = text.split("```").skip(1).step_by(2);
    let recipe = blocks.find(|block| block.contains("vrrp_instance"));
    recipe
        .map(str::to_owned)
        .context("docs/leader-endpoint.md has no keepalived.conf")
}
