//! `raftmq completion SHELL`. The programs parse their own arguments, so their option tables are
//! translated for clap's generator here.

use std::io::Write as _;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command, ValueHint};
use clap_complete::Shell;
use raftmq_admin::options::Opt;
use raftmq_admin::program::{benchmark, drill, quickstart};

use crate::{local, standalone};

pub(crate) const HOW_TO_LOAD: &str = "To load it, add a line to the shell's startup file:
  bash  source <(raftmq completion bash)
  zsh   source <(raftmq completion zsh)    # after compinit
  fish  raftmq completion fish | source";

pub(crate) fn print(raftmq: Command, shell: &str) -> ExitCode {
    let Ok(shell) = shell.parse::<Shell>() else {
        return ExitCode::FAILURE;
    };
    // The generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut with_options(raftmq), "raftmq", &mut script);
    match std::io::stdout().write_all(&script) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            eprintln!("raftmq: cannot write the completion script: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

fn with_options(raftmq: Command) -> Command {
    let admin = raftmq_admin::command::all().into_iter();
    let admin = admin.map(|it| subcommand(it.name, &it.options()).about(it.description));
    let roles = ["producer", "consumer"].map(|role| subcommand(role, &quickstart::options(role)));
    let producer = subcommand("producer", &benchmark::OPTIONS);
    let files = || {
        Arg::new("file")
            .num_args(0..)
            .value_hint(ValueHint::AnyPath)
    };
    let (console, storetool) = (
        raftmq_console::process::command(),
        raftmq_storetool::command(),
    );
    raftmq
        .disable_help_subcommand(true)
        .mut_subcommand("try", local::describe)
        .mut_subcommand("standalone", |it| {
            it.args(standalone::command().get_arguments())
        })
        .mut_subcommand("admin", |it| it.subcommands(admin))
        .mut_subcommand("quickstart", |it| it.subcommands(roles))
        .mut_subcommand("benchmark", |it| it.subcommand(producer))
        .mut_subcommand("drill", |it| {
            it.disable_help_flag(true)
                .args(subcommand("drill", &drill::OPTIONS).get_arguments())
        })
        .mut_subcommand("broker", |it| it.arg(files()))
        .mut_subcommand("nameserver", |it| it.arg(files()))
        .mut_subcommand("console", |it| it.args(console.get_arguments()))
        .mut_subcommand("storetool", |it| {
            it.subcommands(storetool.get_subcommands())
        })
}

fn subcommand(name: &'static str, options: &[Opt]) -> Command {
    let argument = |option: &Opt| {
        // clap has no short options of several letters, such as `-ri`.
        let short = option.short.parse::<char>().ok();
        let argument = Arg::new(option.long).long(option.long).short(short);
        let argument = argument.help(option.description);
        if option.takes_value {
            argument
        } else {
            argument.action(ArgAction::SetTrue)
        }
    };
    let command = Command::new(name).disable_help_flag(true);
    command.args(options.iter().map(argument))
}
