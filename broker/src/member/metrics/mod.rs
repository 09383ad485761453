//! The figures of the process over HTTP (`metricsPromExporterPort`): `/metrics` and the health
//! checks.
//!
//! One listener serves the figures of all members of the process. The label `group` tells them apart.

/// Writes a table of metrics that have the same labels. Each row is `KIND "NAME" = VALUE, "HELP";`.
macro_rules! metrics {
    ($page:ident, $labels:expr; $($kind:ident $name:literal = $value:expr, $help:literal;)+) => {
        $($page.$kind($name, $help, $labels, $value);)+
    };
}

mod adoption;
mod archive;
mod checks;
mod dedup;
mod lag;
mod links;
mod lite;
mod member;
mod pop;
mod regions;
mod rocketmq;
mod scaling;
mod security;
mod tenants;
mod top;
mod withdrawal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raftmq_remoting::Budget;
use raftmq_server::{Check, CheckError, Exporter, Page, Scope, Source};

pub use member::MemberFigures;

use crate::config::{Config, MetricsConfig};

/// The figures of all members of a process.
#[derive(Default)]
pub struct ProcessFigures {
    members: Mutex<Vec<(String, Option<MemberFigures>)>>,
    /// By group. A fenced member never completes its start, so it has no figures.
    fences: Vec<(String, Arc<AtomicBool>)>,
}

impl ProcessFigures {
    /// For members of the named groups, none of which has started yet.
    pub fn new(groups: impl IntoIterator<Item = String>) -> ProcessFigures {
        let members = groups.into_iter().map(|group| (group, None)).collect();
        ProcessFigures {
            members: Mutex::new(members),
            fences: Vec::new(),
        }
    }

    /// For the members with these configurations.
    pub(crate) fn of<'a>(configs: impl Iterator<Item = &'a Config>) -> ProcessFigures {
        let fences = configs.map(|it| (it.group.name.clone(), it.node.raft.fenced.clone()));
        let fences: Vec<_> = fences.collect();
        let figures = ProcessFigures::new(fences.iter().map(|(group, _)| group.clone()));
        ProcessFigures { fences, ..figures }
    }

    fn is_fenced(&self, group: &str) -> bool {
        let mut fences = self.fences.iter();
        fences.any(|(name, fenced)| name == group && fenced.load(Ordering::Relaxed))
    }

    /// Shows the figures of a member that has started, in place of those from before a restart.
    pub fn set(&self, group: &str, figures: MemberFigures) {
        let mut members = self.members.lock();
        if let Some((_, known)) = members.iter_mut().find(|(name, _)| name == group) {
            *known = Some(figures);
        }
    }

    fn members(&self) -> Vec<(String, Option<MemberFigures>)> {
        self.members.lock().clone()
    }
}

impl Source for ProcessFigures {
    fn write(&self, page: &mut Page) {
        let help = "Always 1; the labels identify the version.";
        let version = env!("CARGO_PKG_VERSION");
        page.gauge("raftmq_build_info", help, &[("version", version)], 1_u32);
        write_budget(page, Budget::process());
        for (group, figures) in self.members() {
            page.set_common(&[("group", &group)]);
            let is_up = figures.as_ref().is_some_and(|figures| figures.write(page));
            let help = "Whether the member is running: 0 while it starts or stops.";
            page.gauge("raftmq_member_up", help, &[], is_up);
            let help = "1 while the member's log has entries that a takeover has left behind.";
            page.gauge("raftmq_fenced", help, &[], self.is_fenced(&group));
            if let Some(figures) = figures {
                figures.write_rocketmq(page);
            }
        }
        page.set_common(&[]);
    }

    fn check(&self, check: Check, scope: Scope<'_>) -> Result<(), CheckError> {
        let members = self.members();
        let run = |(group, figures): &(String, Option<MemberFigures>)| {
            let starting = || match self.is_fenced(group) {
                true => Err("this member is fenced; see storetool salvage".to_owned()),
                false => Err("this member is starting".to_owned()),
            };
            let outcome = figures.as_ref().map_or_else(starting, |it| it.check(check));
            outcome.map_err(|reason| CheckError::Failed(format!("group {group}: {reason}")))
        };
        match scope {
            Scope::Any if members.iter().any(|member| run(member).is_ok()) => Ok(()),
            Scope::Any | Scope::All => members.iter().try_for_each(run),
            Scope::Group(name) => match members.iter().find(|(group, _)| group == name) {
                Some(member) => run(member),
                None => {
                    let groups: Vec<&str> = members.iter().map(|(it, _)| it.as_str()).collect();
                    Err(CheckError::NotFound(format!(
                        "no such group: this process has members of {}",
                        groups.join(", ")
                    )))
                }
            },
        }
    }
}

fn write_budget(page: &mut Page, budget: &Budget) {
    for (pool, used, limit) in budget.usage() {
        let labels = [("pool", pool)];
        let help = "Memory that client connections use.";
        page.gauge("raftmq_connection_memory_bytes", help, &labels, used);
        let help = "Memory limit for client connections.";
        page.gauge("raftmq_connection_memory_limit_bytes", help, &labels, limit);
    }
    metrics! { page, &[];
        counter "raftmq_slow_connections_closed_total" = budget.evictions(),
            "Connections closed for missing a read or write deadline.";
        counter "raftmq_responses_dropped_total" = budget.rejections(),
            "Frames not sent because the response pool was full.";
    }
}

/// Exposes the figures where the configurations of the process want it: at the first address that one of them sets, or else at the default
/// one if that is free. `None` if they are not exposed.
///
/// # Errors
/// When the process cannot listen at an address that a conf names.
pub fn export<'a>(
    configs: impl IntoIterator<Item = &'a Config>,
    figures: Arc<ProcessFigures>,
) -> anyhow::Result<Option<Exporter>> {
    let wanted = configs.into_iter().flat_map(|config| &config.node.metrics);
    let wanted: Vec<&MetricsConfig> = wanted.collect();
    let given = wanted.iter().find(|wanted| wanted.is_given);
    let Some(config) = given.or_else(|| wanted.first()) else {
        return Ok(None);
    };
    let address = config.address;
    for other in &wanted {
        if other.is_given && other.address != address {
            tracing::warn!(
                "metricsPromExporterPort differs between the members of this process: all metrics \
                 are exposed at {address}, none at {}",
                other.address
            );
        }
    }
    match Exporter::start(address, figures) {
        Ok(exporter) => {
            tracing::info!("metrics are exposed at http://{address}/metrics");
            Ok(Some(exporter))
        }
        Err(error) if config.is_given => Err(anyhow::anyhow!(
            "cannot listen on {address} (metricsPromExporterPort): {error}"
        )),
        Err(error) => {
            tracing::warn!(
                "metrics are not exposed: cannot listen on {address} ({error}); set \
                 metricsPromExporterPort to a free port, or set metricsExporterType=DISABLE"
            );
            Ok(None)
        }
    }
}
