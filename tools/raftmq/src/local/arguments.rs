//! The command line of `raftmq try`. Pure. It is parsed by hand, because options may come before
//! the action, and errors are single lines.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{Arg, ArgAction, Command, ValueHint};

use super::options::Choices;

/// The first argument from fast-try.sh. Its value is the directory of the sample config files.
pub(super) const SCRIPT: &str = "--from-script";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Start,
    Stop,
    Status,
    Quickstart,
    KillLeader,
    Kill,
    Restart,
    CutRegions,
    RestoreRegions,
}

#[rustfmt::skip]
const ACTIONS: [(Action, &str, &str); 9] = [
    (Action::Start, "start", "Start the cluster in the background"),
    (Action::Stop, "stop", "Stop all servers"),
    (Action::Status, "status", "List the servers"),
    (Action::Quickstart, "quickstart", "Send and consume 1,000 messages"),
    (Action::KillLeader, "kill-leader", "Kill the leader of a broker group"),
    (Action::Kill, "kill", "Kill a server"),
    (Action::Restart, "restart", "Restart a server"),
    (Action::CutRegions, "cut-regions", "Cut the link between the regions"),
    (Action::RestoreRegions, "restore-regions", "Restore the link between the regions"),
];

/// Name, the name of the value if there is one, and a summary.
#[rustfmt::skip]
const OPTIONS: [(&str, Option<&str>, &str); 9] = [
    ("dir", Some("DIR"), "Directory for stores, logs and process IDs"),
    ("port-base", Some("PORT"), "Nameserver port, from which all other ports are derived"),
    ("groups", Some("N"), "Number of broker groups"),
    ("regions", Some("N"), "2 adds a standby region"),
    ("no-leader-endpoint", None, "Advertise the address of the leader itself"),
    ("secure", None, "Enable access control and TLS"),
    ("archive", None, "Archive all topics"),
    ("namesrv", Some("ADDR"), "Use this nameserver instead of starting one"),
    ("set", Some("KEY=VALUE"), "Add a line to the config file of each broker"),
];

impl Action {
    pub(super) fn named(name: &str) -> Option<Action> {
        ACTIONS.iter().find(|it| it.1 == name).map(|it| it.0)
    }
}

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) wants_help: bool,
    /// `None` runs the cluster in the foreground.
    pub(super) action: Option<Action>,
    /// The server or broker group after the action.
    pub(super) target: Option<String>,
    pub(super) dir: Option<PathBuf>,
    /// The directory with the sample config files, if the built-in ones are not to be used.
    pub(super) samples: Option<PathBuf>,
    pub(super) choices: Choices,
    /// The keys and values of `--set`.
    pub(super) settings: Vec<(String, String)>,
}

pub(super) fn parse(words: &[OsString]) -> Result<Request> {
    let mut request = Request::default();
    let words = match words {
        [first, samples, rest @ ..] if first == SCRIPT => {
            request.samples = Some(samples.into());
            rest
        }
        _ => words,
    };
    let program = program(request.samples.is_some());
    let mut words = words.iter().map(|word| {
        let text = word.to_str();
        text.with_context(|| format!("argument {} is not valid UTF-8", word.display()))
    });
    while let Some(word) = words.next().transpose()? {
        if matches!(word, "-h" | "--help" | "help") {
            request.wants_help = true;
            break;
        } else if word.starts_with('-') {
            let split = word.split_once('=');
            let (name, attached) = split.map_or((word, None), |(name, it)| (name, Some(it)));
            let mut known = OPTIONS.iter();
            let value = match known.find(|it| name.strip_prefix("--") == Some(it.0)) {
                Some((_, None, _)) if attached.is_none() => Some(""),
                Some((_, Some(_), _)) if attached.is_none() => words.next().transpose()?,
                Some((_, Some(_), _)) => attached,
                _ => bail!("unknown option {word}; '{program} help' lists the options"),
            };
            request.set(
                name,
                value.with_context(|| format!("{name} needs a value"))?,
            )?;
        } else if request.action.is_none() {
            let unknown = || format!("unknown action {word}; '{program} help' lists the actions");
            request.action = Some(Action::named(word).with_context(unknown)?);
        } else {
            ensure!(request.target.is_none(), "too many arguments: {word}");
            request.target = Some(word.to_owned());
        }
    }
    Ok(request)
}

impl Request {
    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        match name {
            "--dir" => {
                ensure!(!value.is_empty(), "--dir needs a value");
                self.dir = Some(value.into());
            }
            "--set" => {
                let pair = value.split_once('=');
                let pair = pair.with_context(|| format!("--set {value} is not KEY=VALUE"))?;
                self.settings
                    .push((pair.0.trim().to_owned(), pair.1.trim().to_owned()));
            }
            "--no-leader-endpoint" => self.choices.set("leader-endpoint", "no")?,
            "--secure" => self.choices.set("secure", "yes")?,
            "--archive" => self.choices.set("archive", "yes")?,
            "--namesrv" if value.is_empty() => {}
            "--namesrv" => self.choices.set("namesrv-addr", value)?,
            _ => {
                ensure!(!value.is_empty(), "{name} needs a value");
                self.choices.set(name.trim_start_matches('-'), value)?;
            }
        }
        Ok(())
    }
}

fn program(is_script: bool) -> &'static str {
    if is_script {
        "fast-try.sh"
    } else {
        "raftmq try"
    }
}

pub(super) fn usage(is_script: bool) -> String {
    let (program, body) = (program(is_script), include_str!("usage.txt"));
    let foreground = if is_script {
        ""
    } else {
        "       raftmq try [OPTIONS]

Without an action, the cluster runs in the foreground until Ctrl-C, and a killed server is
restarted after 5 s. The defaults are then --dir /tmp/raftmq-try and --port-base 9876, with gRPC
on port 8081 and the web console on 8080. The actions manage a cluster in the background:
"
    };
    format!("usage: {program} ACTION [OPTIONS]\n{foreground}\n{body}")
}

/// Adds the actions and options to a command, for shell completion.
pub(crate) fn describe(command: Command) -> Command {
    let options = OPTIONS.map(|(name, value, help)| {
        let option = Arg::new(name).long(name).help(help);
        match value {
            None => option.action(ArgAction::SetTrue),
            Some("DIR") => option.value_name(value).value_hint(ValueHint::DirPath),
            Some("KEY=VALUE") => option.action(ArgAction::Append),
            Some(_) => option.value_name(value).value_hint(ValueHint::Other),
        }
    });
    let [dir, ..] = &options;
    let servers = ["n0", "n1", "n2", "n3", "n4", "n5", "namesrv"];
    let actions = ACTIONS.map(|(action, name, about)| {
        let command = Command::new(name).about(about);
        match action {
            Action::Start => command.args(&options),
            Action::Kill | Action::Restart => command
                .arg(dir)
                .arg(Arg::new("server").value_parser(servers)),
            _ => command.arg(dir),
        }
    });
    command.args(&options).subcommands(actions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Request> {
        parse(&Vec::from_iter(line.split(' ').map(OsString::from)))
    }

    #[test]
    fn options_may_precede_the_action() {
        let request = parsed("--dir=a=b --set k=v=w kill --groups 3 n1").unwrap();
        assert_eq!(request.action, Some(Action::Kill));
        assert_eq!(request.target.as_deref(), Some("n1"));
        assert_eq!(request.dir, Some("a=b".into()));
        assert_eq!(request.settings, [("k".to_owned(), "v=w".to_owned())]);
    }

    #[test]
    fn errors_name_the_argument() {
        for (line, error) in [
            ("start --groups", "--groups needs a value"),
            (
                "start --groups 10",
                "--groups 10 is not a number from 1 to 9",
            ),
            ("start --regions 3", "--regions 3 is neither 1 nor 2"),
            ("start --port-base 80", "--port-base 80 is not a number"),
            ("start --set a", "--set a is not KEY=VALUE"),
            ("start --secure=no", "unknown option --secure=no"),
            ("kill n0 n1", "too many arguments: n1"),
            (
                "--from-script c go",
                "unknown action go; 'fast-try.sh help'",
            ),
        ] {
            let found = parsed(line).unwrap_err().to_string();
            assert!(found.starts_with(error), "{line}: {found}");
        }
    }

    #[test]
    fn usage_has_every_action_and_option() {
        let actions = ACTIONS.map(|it| it.1.to_owned());
        for name in actions
            .into_iter()
            .chain(OPTIONS.map(|it| format!("--{}", it.0)))
        {
            assert!(usage(true).contains(&format!("\n  {name}")), "{name}");
        }
    }
}
