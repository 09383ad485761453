//! Lite topics: RocketMQ's six commands, `listLiteTopics`, and what other commands say about them.

mod findings;
mod group;
mod info;
mod list;
pub(super) mod progress;

use std::fmt::Display;
use std::time::Duration;

use raftmq_client::local_time::LocalTime;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::from_json;
use raftmq_proto::frame::RemotingCommand;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::clusters::Done;
use super::{Call, Command, concurrently};
use crate::options::{Need, Opt};
pub(super) use findings::{findings, moves};
pub use list::LiteTopics;

pub(super) const COMMANDS: &[Command] = &[
    info::BROKER,
    info::PARENT_TOPIC,
    info::TOPIC,
    info::CLIENT,
    group::INFO,
    group::TRIGGER,
    list::COMMAND,
];

const PARENT: Opt = Opt::value("p", "parentTopic", Need::Required, "Parent topic name");
const GROUP: Opt = Opt::value("g", "group", Need::Required, "Consumer group");
/// A group's lag may take a pass over all lite topics.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The name under which a broker group is shown, and an address of it.
type Target = (String, String);

/// The broker groups that have a parent.
async fn targets(admin: &Admin, parent: &str) -> anyhow::Result<Vec<Target>> {
    let groups = admin.topic_route(parent).await?.broker_datas.into_iter();
    let targets =
        groups.filter_map(|it| Some((it.broker_name, it.broker_addrs.into_values().next()?)));
    let mut targets = Vec::from_iter(targets);
    targets.sort();
    Ok(targets)
}

/// The responses of broker groups to one request. One that fails does not hide the others.
struct Responses<T> {
    rows: Vec<(String, Option<T>)>,
    done: Done,
}

impl<T: Serialize + DeserializeOwned + Default> Responses<T> {
    async fn of(admin: &Admin, targets: Vec<Target>, request: RemotingCommand) -> Self {
        let requests = targets
            .iter()
            .map(|it| admin.invoke(&it.1, request.clone(), TIMEOUT));
        let outcomes = concurrently(requests.collect()).await;
        let (mut rows, mut done) = (Vec::new(), Done::default());
        for ((name, address), outcome) in targets.into_iter().zip(outcomes) {
            let body = done.note(outcome).map(|it| it.body.into_bytes());
            let value = body.and_then(|body| match body.is_empty() {
                true => Some(T::default()),
                false => done.note(from_json(&body).map_err(|error| Error::Unreadable {
                    address,
                    reason: error.to_string(),
                })),
            });
            rows.push((name, value));
        }
        Responses { rows, done }
    }

    async fn of_parent(
        admin: &Admin,
        parent: &str,
        request: RemotingCommand,
    ) -> anyhow::Result<Self> {
        Ok(Responses::of(admin, targets(admin, parent).await?, request).await)
    }

    fn found(&self) -> impl Iterator<Item = (&str, &T)> {
        let rows = self.rows.iter();
        rows.filter_map(|(name, it)| Some((name.as_str(), it.as_ref()?)))
    }

    /// The text of each broker group, or RocketMQ's line for its failure.
    fn lines(&self, text: impl Fn(&str, &T) -> String) -> String {
        let line = |(name, value): &(String, Option<T>)| match value {
            Some(value) => text(name, value),
            None => format!("[{name}] error.\n"),
        };
        self.rows.iter().map(line).collect()
    }

    /// Prints the responses or the text, and then fails if a broker group has.
    fn print(self, call: &mut Call<'_>, text: &str) -> anyhow::Result<()> {
        let one = |(name, value)| {
            let mut value = json!(value);
            value["broker"] = json!(name);
            value
        };
        call.print(|| self.found().map(one).collect::<Value>(), text)?;
        self.done.everywhere()
    }
}

/// A line of left-aligned columns. A last one of width 0 makes RocketMQ's trailing space.
fn row<const N: usize>(widths: [usize; N], cells: [&dyn Display; N]) -> String {
    let cells = widths.into_iter().zip(cells);
    let cells = Vec::from_iter(cells.map(|(width, cell)| format!("{cell:<width$}")));
    cells.join(" ") + "\n"
}

fn time_or(timestamp: i64, unknown: &str) -> String {
    match timestamp {
        1.. => LocalTime::from_epoch_ms(timestamp).to_millis_text(),
        _ => unknown.to_owned(),
    }
}
