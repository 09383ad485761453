//! `adoptBroker`: a new broker group replaces a running RocketMQ broker.
//!
//! The stage is in the new group's log, so the command can be interrupted and repeated at any time.

mod check;
mod check_export;
mod drive;
mod sides;
mod status;
mod verify;

use anyhow::{anyhow, bail, ensure};
use raftmq_link::adoption::{Change, Stage, Status};
use raftmq_proto::units::Unit;
use raftmq_scaling::split_list;
use serde_json::json;

use super::message_text::visible;
use super::{Call, Command};
use crate::options::Given;
use drive::Driver;
use sides::Sides;
pub(super) use status::findings;

pub(super) const COMMANDS: [Command; 2] = [COMMAND, check_export::COMMAND];

const COMMAND: Command = command! {
    "adoptBroker" as "AdoptBrokerCommand" => run,
    "Check, copy and replace a running RocketMQ broker, with its name and offsets.",
    "g" "brokerName" Optional "the broker's name; without it, all adoptions are shown",
    "b" "brokerAddr" Optional "all members of the new group; needed only the first time",
    "" "to" Optional "how far to go: shadow, relay, cut or finish (default: only check)",
    "" "verify" Flag "compare both sides, message by message",
    "" "cancel" Flag "before the cut: give the routes back, and stop copying",
    "" "recopy" Flag "discard the copies of topics that no longer match the source",
    "" "abandon" Optional "what may be lost or changed: the items that are shown in brackets",
    "f" "from" Optional "all old brokers (default: those at the nameserver)",
    "" "rate" Optional "limit for copying and verifying, in MiB/s (default: 100)",
    "w" "waitSeconds" Optional "time for clients to follow a new route (default: 65)",
    "" "pauseMillis" Optional "longest pause of clients in the cut (default: 1500)",
    "" "timeoutSeconds" Optional "repeat the command to resume after it (default: 600)",
};

fn goal(given: &Given) -> anyhow::Result<Option<Stage>> {
    let actions = ["to", "verify", "cancel"]
        .into_iter()
        .filter(|it| given.has(it));
    ensure!(
        actions.count() <= 1,
        "use only one of --to, --verify and --cancel"
    );
    ensure!(
        given.has("to") || !given.has("recopy"),
        "--recopy needs --to"
    );
    Ok(Some(
        match given
            .value("to")
            .map(|it| it.trim().to_lowercase())
            .as_deref()
        {
            None => return Ok(given.has("cancel").then_some(Stage::Waiting)),
            Some("shadow") => Stage::Shadow,
            Some("relay") => Stage::Relaying,
            Some("cut") => Stage::Draining,
            Some("finish") => Stage::Finished,
            Some(other) => bail!("option --to: '{other}' is not shadow, relay, cut or finish"),
        },
    ))
}

fn list<T: FromIterator<String>>(text: Option<&str>) -> T {
    text.unwrap_or_default()
        .split(';')
        .flat_map(split_list)
        .map(str::to_owned)
        .collect()
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (given, goal) = (call.given, goal(call.given)?);
    let Some(name) = given.value("g") else {
        let is_listing = goal.is_none() && !given.has("verify") && !given.has("b");
        ensure!(is_listing, "name the broker with -g");
        return status::list(call).await;
    };
    let pause_ms = given
        .has("pauseMillis")
        .then(|| given.count_of("pauseMillis", Unit::Millis, 1, 60_000));
    let change = Change {
        stage: None,
        sources: list(given.value("f")),
        mib_per_second: given
            .has("rate")
            .then(|| given.amount("rate", Unit::Mebibytes, 0))
            .transpose()?,
        pause_ms: pause_ms.transpose()?.map(u16::try_from).transpose()?,
        abandoned: list(given.value("abandon")),
        recopy: given.has("recopy"),
    };
    change.check().map_err(|why| anyhow!(why))?;
    let mut sides = Sides::find(call.admin, name.trim(), list(given.value("b")), &change).await?;
    let described = |status: &Status| (json!(status), status::describe(status));
    let ((value, lines), outcome) = if given.has("verify") {
        let found = verify::compare(&sides, change.mib_per_second).await?;
        ((json!(found), found.lines()), found.outcome())
    } else if let Some(goal) = goal {
        let outcome = Driver::new(&mut sides, change, given)?.reach(goal).await;
        (described(&sides.status), outcome)
    } else if sides.status.row.stage.is_before_cut() {
        let report = check::check(&sides, &change).await?;
        let outcome = match report.issues.len() {
            0 => Ok(()),
            count => Err(anyhow!("{count} issue(s) are in the way of the cut")),
        };
        ((json!(report), check::describe(&sides, &report)), outcome)
    } else {
        (described(&sides.status), Ok(()))
    };
    call.print_lines(|| value, lines.iter().map(|line| visible(line)))?;
    outcome
}
