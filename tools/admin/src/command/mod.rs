//! The commands of `mqadmin`. Each module holds one: its options, what it asks and how it prints.

/// Declares a command: its name, its class, its function with any arguments after the [`Call`], its
/// description and its options.
macro_rules! command {
    (
        $name:literal as $class:literal => $run:ident $(($($argument:expr),*))?,
        $description:literal, $($options:tt)*
    ) => {
        $crate::command::Command {
            name: $name,
            class: $class,
            description: $description,
            own_options: options! { $($options)* },
            run: |call| Box::pin($run(call $($(, $argument)*)?)),
        }
    };
}

mod access;
mod adoption;
mod alter;
mod archive;
mod broker_status;
mod brokers;
mod cleaning;
mod cluster_list;
mod clusters;
mod consumer_progress;
pub mod dead_letters;
mod dedup;
mod delete_topic;
mod diagnose;
mod findings;
mod groups;
pub(crate) mod implied;
mod links;
mod list_file;
mod lite;
mod live;
mod members;
pub mod message_filter;
mod message_text;
mod messages;
mod new_file;
mod order_conf;
mod query_msg_by_id;
mod query_msg_by_key;
mod query_msg_by_offset;
mod query_msg_by_unique_key;
mod quotas;
mod regions;
mod resets;
pub mod rollout;
mod scaling;
mod servers;
mod standbys;
mod topic_list;
mod topic_route;
mod topic_status;
mod topics;
pub mod tracks;
mod transfer_leader;
mod update_topic;

use std::fmt::{Display, Write as _};
use std::future::Future;
use std::io::Write;
use std::pin::Pin;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftmq_client::{Admin, Error};
use serde_json::Value;

use crate::options::{COMMON, Given, Opt};
pub use lite::LiteTopics;
pub use messages::traces_as_json;

/// An option that RaftMQ adds to every command.
const JSON: Opt = Opt::flag("", "json", "Print JSON instead of a table");

/// One command.
#[derive(Clone, Copy)]
pub struct Command {
    /// Name on the command line, matched in any case.
    pub name: &'static str,
    /// RocketMQ's class, which its failure texts name.
    pub class: &'static str,
    /// One line for the list of commands.
    pub description: &'static str,
    /// Options of its own.
    own_options: &'static [Opt],
    run: for<'a> fn(Call<'a>) -> Running<'a>,
}

/// What a command gets.
pub(crate) struct Call<'a> {
    pub(crate) given: &'a Given,
    pub(crate) admin: &'a Admin,
    pub(crate) out: &'a mut (dyn Write + Send),
}

impl Call<'_> {
    /// Prints the value as JSON and tells whether JSON was asked for.
    pub(crate) fn json(&mut self, make: impl FnOnce() -> Value) -> anyhow::Result<bool> {
        if !self.given.has("json") {
            return Ok(false);
        }
        writeln!(self.out, "{:#}", make())?;
        Ok(true)
    }

    /// Prints the value if JSON was asked for, or else the text.
    fn print(&mut self, json: impl FnOnce() -> Value, text: &str) -> anyhow::Result<()> {
        if !self.json(json)? {
            write!(self.out, "{text}")?;
        }
        Ok(())
    }

    /// Prints the value if JSON was asked for, or else the lines.
    fn print_lines(
        &mut self,
        json: impl FnOnce() -> Value,
        lines: impl IntoIterator<Item: Display>,
    ) -> anyhow::Result<()> {
        self.json(json)?;
        lines.into_iter().try_for_each(|line| self.note(line))
    }

    /// Prints a line, unless JSON was asked for.
    fn note(&mut self, line: impl Display) -> anyhow::Result<()> {
        if !self.given.has("json") {
            writeln!(self.out, "{line}")?;
        }
        Ok(())
    }
}

pub(crate) type Running<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send + 'a>>;

/// All commands, in RocketMQ's order; RaftMQ's own are behind them.
#[must_use]
pub fn all() -> Vec<Command> {
    let mut all = vec![
        update_topic::COMMAND,
        delete_topic::COMMAND,
        topic_route::COMMAND,
        topic_status::COMMAND,
        broker_status::COMMAND,
        query_msg_by_id::COMMAND,
        query_msg_by_key::COMMAND,
        query_msg_by_unique_key::COMMAND,
        query_msg_by_offset::COMMAND,
        consumer_progress::COMMAND,
        cluster_list::COMMAND,
        topic_list::COMMAND,
        cleaning::EXPIRED_CQ,
        cleaning::EXPIRED_LOG,
        cleaning::UNUSED_TOPIC,
        transfer_leader::COMMAND,
    ];
    all.extend(topics::COMMANDS);
    all.extend(groups::COMMANDS);
    all.extend(brokers::COMMANDS);
    all.extend(messages::COMMANDS);
    all.extend(live::COMMANDS);
    all.extend(servers::COMMANDS);
    all.extend(servers::not_here::COMMANDS);
    all.extend(lite::COMMANDS);
    all.extend(access::COMMANDS);
    all.extend(members::COMMANDS);
    all.extend(links::COMMANDS);
    all.extend(regions::COMMANDS);
    all.extend(quotas::COMMANDS);
    all.extend(scaling::COMMANDS);
    all.extend(archive::COMMANDS);
    all.extend(adoption::COMMANDS);
    all.extend(alter::COMMANDS);
    all.extend([diagnose::COMMAND, dead_letters::COMMAND]);
    all
}

/// What the first word can be besides a command, and what it does.
pub const BUILT_IN: [(&str, &str); 2] = [
    (
        "completion",
        "Print a completion script for bash, zsh or fish.",
    ),
    (
        "help",
        "List the commands, or explain the one that follows.",
    ),
];

/// The names and descriptions of all commands, then those of [`BUILT_IN`].
pub(crate) fn described() -> impl Iterator<Item = (&'static str, &'static str)> {
    let commands = all().into_iter().map(|it| (it.name, it.description));
    commands.chain(BUILT_IN)
}

/// The command of this name.
#[must_use]
pub fn find(name: &str) -> Option<Command> {
    all()
        .into_iter()
        .find(|command| command.name.eq_ignore_ascii_case(name))
}

/// Whether the command of this name contacts no server.
pub(crate) fn is_offline(name: &str) -> bool {
    name == "initSecurity"
}

impl Command {
    /// All options of the command.
    #[must_use]
    pub fn options(&self) -> Vec<Opt> {
        let mut options = COMMON.to_vec();
        options.extend_from_slice(self.own_options);
        options.push(JSON);
        options
    }

    /// The command's help text, with an example at the end.
    #[must_use]
    pub fn help(&self) -> String {
        let options = self.options();
        format!(
            "{}\n{}\n{}Example: {}\n",
            crate::options::help(&format!("mqadmin {}", self.name), &options),
            self.description,
            implied::help(self),
            crate::example::of(self.name, &options)
        )
    }

    /// Runs the command.
    ///
    /// # Errors
    /// What went wrong, as text for people.
    pub async fn run(
        &self,
        given: &Given,
        admin: &Admin,
        out: &mut (dyn Write + Send),
    ) -> anyhow::Result<()> {
        (self.run)(Call { given, admin, out }).await
    }
}

/// The text that `mqadmin` prints when called without arguments.
#[must_use]
pub fn overview() -> String {
    let mut text = "The most commonly used mqadmin commands are:\n".to_owned();
    for (name, description) in described() {
        // Writing to a String cannot fail.
        let _ignored: std::fmt::Result = writeln!(text, "   {name:<35} {description}");
    }
    text.push_str("\nSee 'mqadmin help <command>' for more information on a specific command.\n");
    text
}

/// Runs a query for each of many topics or groups, so that those of a silent broker group wait
/// together. The results keep their order.
pub(crate) async fn concurrently<F: Future>(queries: Vec<F>) -> Vec<F::Output> {
    /// Bounds the load on the brokers.
    const AT_ONCE: usize = 32;
    let (mut running, mut results) = (FuturesUnordered::new(), Vec::new());
    for (nth, query) in queries.into_iter().enumerate() {
        if running.len() == AT_ONCE {
            results.extend(running.next().await);
        }
        running.push(async move { (nth, query.await) });
    }
    while let Some(result) = running.next().await {
        results.push(result);
    }
    results.sort_by_key(|(nth, _)| *nth);
    results.into_iter().map(|(_, result)| result).collect()
}

/// The results of the queries that have succeeded, and the first failure.
fn gathered<T>(
    outcomes: impl IntoIterator<Item = anyhow::Result<T>>,
) -> (Vec<T>, anyhow::Result<()>) {
    let (mut found, mut first_failure) = (Vec::new(), Ok(()));
    for outcome in outcomes {
        match outcome {
            Ok(result) => found.push(result),
            Err(error) => first_failure = first_failure.and(Err(error)),
        }
    }
    (found, first_failure)
}

/// A member's id as confs spell it, `n1`, or the number alone.
pub(crate) fn member_id(text: &str) -> anyhow::Result<u64> {
    let number = text.strip_prefix('n').unwrap_or(text);
    match number.parse() {
        Ok(id) => Ok(id),
        Err(_) => anyhow::bail!("option -i {text} is not a member id such as n1"),
    }
}

/// The text of an error in one line.
#[must_use]
pub fn one_line(error: &anyhow::Error) -> String {
    let text = match error.downcast_ref::<Error>() {
        // The address tells which of several servers has refused.
        Some(Error::Refused { address, .. }) if !address.is_empty() => {
            format!("{error:#} ({address})")
        }
        _ => format!("{error:#}"),
    };
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_in_any_case() {
        assert_eq!(
            find("CLUSTERLIST").map(|command| command.name),
            Some("clusterList")
        );
        assert!(find("clusterlists").is_none());
    }

    #[test]
    fn the_manual_lists_every_command() {
        let manual = include_str!("../../../../docs/mqadmin.md");
        for command in all() {
            let name = format!("`{}`", command.name);
            assert!(manual.contains(&name), "docs/mqadmin.md lacks {name}");
        }
    }

    #[test]
    fn options_do_not_clash() {
        for command in all() {
            let mut names = Vec::new();
            for option in command.options() {
                names.extend([option.short, option.long].map(ToOwned::to_owned));
            }
            names.retain(|name| !name.is_empty());
            let count = names.len();
            names.sort();
            names.dedup();
            assert_eq!(names.len(), count, "{}", command.name);
        }
    }

    #[test]
    fn help_of_a_wide_command_is_broken_as_in_rocketmq() {
        let help = find("updateTopic").unwrap().help();
        assert_eq!(
            help.lines().take(2).collect::<Vec<_>>(),
            [
                "usage: mqadmin updateTopic [-a <arg>] -b <arg> | -c <arg>  [-h] [--json] [-n <arg>] \
                 [-o <arg>] [-p <arg>] [-r",
                "       <arg>] [-s <arg>] -t <arg> [-u <arg>] [-w <arg>]",
            ]
        );
        assert!(help.contains("\n -c,--clusterName <arg>      create topic to which cluster\n"));
        assert!(help.contains("\n    --json                   Print JSON instead of a table\n"));
    }

    #[test]
    fn the_overview_has_rocketmq_s_form() {
        let overview = overview();
        assert!(overview.starts_with(
            "The most commonly used mqadmin commands are:\n   \
             updateTopic                         Update or create topic.\n"
        ));
        assert!(overview.ends_with(
            "help                                List the commands, or explain the one that follows.\n\n\
             See 'mqadmin help <command>' for more information on a specific command.\n"
        ));
    }
}
