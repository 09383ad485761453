//! `storetool takeover`: makes a standby region the primary while the old one is unreachable.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use raftmq_broker::options::group_options;
use raftmq_raft::{Takeover, TakeoverError, TakeoverPlan, now_ms};
use serde_json::{Value, json};

use crate::output::Output;
use crate::{conf_arg, flag, path, read_conf_with};

pub(crate) fn command() -> Command {
    Command::new("takeover")
        .about("Makes a standby region the primary after the loss of the old one")
        .args([
            conf_arg().help("Config file of any member in the region that takes over"),
            flag("confirm").help("Take over. Without it, only show what would be lost"),
            flag("minority").help("Continue without a majority of the region's members"),
        ])
}

/// False if the takeover has only been shown.
pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<bool> {
    let conf = read_conf_with(&path(given, "conf"), &[])?;
    let options = group_options(&conf.node);
    let (group, region) = (&options.group, &options.region);
    let runtime = raftmq_admin::runtime()?;
    let takeover = Takeover::new(&options, given.get_flag("minority"));
    let forecast = match runtime.block_on(takeover.forecast()) {
        Err(done @ TakeoverError::Leads(_)) => {
            out.text(format!("nothing to do: {done}"))?;
            out.finish(&json!({"group": group, "region": region, "isPrimary": true}))?;
            return Ok(true);
        }
        forecast => forecast?,
    };
    out.text(format!("broker group {group}, region {region}"))?;
    describe(&forecast, out)?;
    if !given.get_flag("confirm") {
        out.text("nothing was changed; --confirm takes over")?;
        let plan = summary(&forecast);
        out.finish(&json!({"group": group, "region": region, "isPrimary": false, "plan": plan}))?;
        return Ok(false);
    }
    out.flush()?;
    let (plan, generation) = runtime.block_on(takeover.run())?;
    out.text(format!(
        "{region} has taken over after entry {} of n{}, in generation {generation}",
        plan.last, plan.founder
    ))?;
    out.finish(&json!({
        "group": group, "region": region, "isPrimary": true, "plan": summary(&plan),
        "generation": generation,
    }))?;
    Ok(true)
}

fn age_ms(plan: &TakeoverPlan) -> Option<u64> {
    let age = plan
        .group_ms
        .unwrap_or_else(now_ms)
        .saturating_sub(plan.last_store_ms?);
    Some(age.max(0).unsigned_abs())
}

fn describe(plan: &TakeoverPlan, out: &mut Output) -> anyhow::Result<()> {
    let ago = |ms: Option<u64>, unknown: &str| match ms {
        Some(ms) => format!("{:.1} s ago", ms as f64 / 1000.0),
        None => unknown.to_owned(),
    };
    let names = |ids: &BTreeSet<u64>| {
        let names: Vec<_> = ids.iter().map(|id| format!("n{id}")).collect();
        names.join(", ")
    };
    let stored = ago(age_ms(plan), "none in its last entries");
    for (label, value) in [
        ("participants", names(&plan.participants)),
        ("voters afterwards", names(&plan.voters)),
        (
            "log",
            format!("n{}, up to entry {}", plan.founder, plan.last),
        ),
        ("its last message", stored),
        (
            "last seen complete",
            ago(plan.lag_ms, "not since it started"),
        ),
    ] {
        out.text(format!("  {label:<20}{value}"))?;
    }
    if let Some(skew_ms) = plan.wrong_clock_ms {
        out.text(format!(
            "warning: the clock of n{} differs from the primary's by {} s. Timers and retention \
             follow this region's clocks afterwards, so correct them first.",
            plan.founder,
            skew_ms / 1000
        ))?;
    }
    out.text("What the primary has acknowledged since is missing until it is salvaged.")
}

fn summary(plan: &TakeoverPlan) -> Value {
    json!({
        "member": plan.founder, "term": plan.last.term, "index": plan.last.index,
        "lastMessageAgeMs": age_ms(plan), "lagMs": plan.lag_ms, "wrongClockMs": plan.wrong_clock_ms,
        "participants": plan.participants, "voters": plan.voters,
    })
}
