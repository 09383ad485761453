//! Runs `mqadmin` commands within this process, so that both tools do the same.

use std::collections::BTreeSet;

use futures::future::join_all;
use raftmq_admin::command::rollout::Rollout;
use raftmq_admin::{command, options};
use raftmq_proto::code::request;
use raftmq_proto::diagnosis::shell_word;
use raftmq_proto::frame::RemotingCommand;
use serde_json::{Value, json};

use crate::brokers::{BrokerGroup, Brokers};
use crate::http::{Failure, Result};

/// A command and its options, by their long names.
#[derive(Default)]
pub(super) struct Line {
    name: &'static str,
    options: Vec<(&'static str, String)>,
    flag: Option<&'static str>,
}

impl Line {
    pub(super) fn new(name: &'static str) -> Line {
        Line {
            name,
            ..Line::default()
        }
    }

    pub(super) fn with(mut self, option: &'static str, value: impl ToString) -> Line {
        self.options.push((option, value.to_string()));
        self
    }

    pub(super) fn flag(self, name: &'static str, is_set: bool) -> Line {
        Line {
            flag: is_set.then_some(name),
            ..self
        }
    }

    pub(super) fn with_some(self, option: &'static str, value: Option<impl ToString>) -> Line {
        match value {
            Some(value) => self.with(option, value),
            None => self,
        }
    }

    /// The command's JSON output, if it has printed any, and its outcome.
    pub(super) async fn output(&self, brokers: &Brokers) -> (Option<Value>, Result<()>) {
        let mut out = Vec::new();
        let run = async {
            let command = command::find(self.name);
            let command = command.ok_or_else(|| Failure::upstream("no such command"))?;
            let given = options::parse(&command.options(), &self.arguments());
            let given = given.map_err(|it| Failure::invalid(it.to_string()))?;
            Ok(command.run(&given, &brokers.admin, &mut out).await?)
        };
        let outcome = run.await;
        (serde_json::from_slice(&out).ok(), outcome)
    }

    /// The JSON output of a command that also fails if it has findings, or only a partial result.
    pub(super) async fn json(&self, brokers: &Brokers) -> Result<Value> {
        match self.output(brokers).await {
            (None, Err(failure)) => Err(failure),
            (output, _) => Ok(output.unwrap_or_default()),
        }
    }

    /// One word per option, so that no value is taken for an option.
    fn arguments(&self) -> Vec<String> {
        let options = self.options.iter();
        let words = options.map(|(option, value)| format!("--{option}={value}"));
        let flags = self.flag.into_iter().chain(["json"]);
        words.chain(flags.map(|it| format!("--{it}"))).collect()
    }

    /// For a POSIX shell. A password becomes `-`, which reads it from standard input.
    fn shown(&self) -> String {
        let mut line = format!("mqadmin {}", self.name);
        for (option, value) in &self.options {
            line += &match *option {
                "password" => " --password=-".to_owned(),
                _ => format!(" --{option}={}", shell_word(value)),
            };
        }
        line.extend(self.flag.map(|it| format!(" --{it}")));
        line
    }
}

/// A failure does not stop the other commands. The response names them, for use in scripts.
pub(super) async fn run(brokers: &Brokers, lines: Vec<Line>) -> Result<Value> {
    // Each command for an ordered topic reads and rewrites the nameservers' list of its queues.
    let is_ordered = lines
        .iter()
        .any(|line| line.options.iter().any(|it| it.0 == "order"));
    let at_once = if is_ordered { 1 } else { lines.len().max(1) };
    let mut outcomes = Vec::new();
    for lines in lines.chunks(at_once) {
        let running = lines.iter().map(|line| line.output(brokers));
        outcomes.extend(join_all(running).await.into_iter().map(|it| it.1));
    }
    summary(lines.iter().map(Line::shown).zip(outcomes).collect())
}

fn summary(outcomes: Vec<(String, Result<()>)>) -> Result<Value> {
    let is_single = outcomes.len() == 1;
    let (mut done, mut failed, mut status) = (Vec::new(), Vec::new(), None);
    for (shown, outcome) in outcomes {
        match outcome {
            Ok(()) => done.push(shown),
            Err(failure) if is_single => return Err(failure),
            Err(failure) => {
                failed.push(format!("{shown} failed: {}", failure.text));
                status.get_or_insert(failure.status);
            }
        }
    }
    let Some(status) = status else {
        return Ok(json!({"commands": done}));
    };
    if !done.is_empty() {
        failed.push(format!("already done: {}", done.join("; ")));
    }
    Err(Failure::new(status, failed.join("; ")))
}

/// Fails if one of the broker groups would deny a change. Each command checks only its own servers.
pub(super) async fn check(
    brokers: &Brokers,
    groups: &[BrokerGroup],
    change: RemotingCommand,
) -> Result<Rollout> {
    let leaders = groups
        .iter()
        .filter_map(|it| it.addresses.first().cloned())
        .collect();
    Ok(Rollout::begin(&brokers.admin, &leaders, &[change], &[]).await?)
}

/// Runs a command about users or policies once for each cluster.
pub(super) async fn run_everywhere(brokers: &Brokers, line: Line) -> Result<Value> {
    let groups = brokers.groups().await?;
    let clusters: BTreeSet<&str> = groups.iter().map(|it| it.cluster.as_str()).collect();
    if clusters.len() > 1 {
        // All these commands need a super user.
        let change = RemotingCommand::request(request::AUTH_UPDATE_USER);
        check(brokers, &groups, change).await?;
    }
    let of_cluster = |cluster| {
        let options = line.options.clone();
        Line { options, ..line }.with("clusterName", cluster)
    };
    let lines = clusters.into_iter().map(of_cluster).collect();
    run(brokers, lines).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_midway_says_what_was_done() {
        let failure = Err(Failure::upstream("timeout"));
        let failure = summary(vec![("a".into(), failure), ("b".into(), Ok(()))]).unwrap_err();
        assert_eq!(failure.text, "a failed: timeout; already done: b");
    }

    #[test]
    fn values_stay_values() {
        let name = "-c x'; $(id) #";
        let line = Line::new("createUser").with("username", name);
        let line = line.with("password", "--help").with("clusterName", "c");
        let known = command::find(line.name).unwrap().options();
        let given = options::parse(&known, &line.arguments()).unwrap();
        assert_eq!((given.required("u"), given.required("p")), (name, "--help"));
        assert_eq!(
            line.shown(),
            r"mqadmin createUser --username='-c x'\''; $(id) #' --password=- --clusterName=c"
        );
    }
}
