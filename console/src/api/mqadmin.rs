//! Runs `mqadmin` commands within this process, so that both tools do the same.

use std::collections::BTreeSet;

use raftmq_admin::{command, options};
use serde_json::{Value, json};

use crate::brokers::Brokers;
use crate::http::{Failure, Result};

/// A command and its options, by their long names.
pub(super) struct Line {
    name: &'static str,
    options: Vec<(&'static str, String)>,
}

impl Line {
    pub(super) fn new(name: &'static str) -> Line {
        let options = Vec::new();
        Line { name, options }
    }

    pub(super) fn with(mut self, option: &'static str, value: impl ToString) -> Line {
        self.options.push((option, value.to_string()));
        self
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

    /// One word per option, so that no value is taken for an option.
    fn arguments(&self) -> Vec<String> {
        let options = self.options.iter();
        let words = options.map(|(option, value)| format!("--{option}={value}"));
        words.chain(["--json".to_owned()]).collect()
    }

    /// For a POSIX shell. A password becomes `-`, which reads it from standard input.
    fn shown(&self) -> String {
        let mut line = format!("mqadmin {}", self.name);
        for (option, value) in &self.options {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c);
            line += &match *option {
                "password" => " --password=-".to_owned(),
                _ if value.chars().all(is_plain) => format!(" --{option}={value}"),
                _ => format!(" --{option}='{}'", value.replace('\'', "'\\''")),
            };
        }
        line
    }
}

/// Stops at the first failure. The response names the commands, for use in scripts.
pub(super) async fn run(brokers: &Brokers, lines: Vec<Line>) -> Result<Value> {
    for line in &lines {
        line.output(brokers).await.1?;
    }
    Ok(json!({"commands": lines.iter().map(Line::shown).collect::<Value>()}))
}

/// Runs a command once for each cluster.
pub(super) async fn run_everywhere(brokers: &Brokers, line: Line) -> Result<Value> {
    let groups = brokers.groups().await?;
    let clusters: BTreeSet<&str> = groups.iter().map(|it| it.cluster.as_str()).collect();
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
