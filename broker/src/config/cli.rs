//! The command line of `mqbroker`.

use std::path::PathBuf;

use clap::{Arg, ArgAction, Command};

/// What the command line asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `-c`, once for each group of which this process runs a member; none: one member with all defaults.
    pub files: Vec<PathBuf>,
    /// `key=value` and `-n`, which is `namesrvAddr`: settings that override those of the files.
    pub settings: Vec<(String, String)>,
    /// All other arguments. They have no effect.
    pub ignored: Vec<String>,
    /// `-p` or `-m`: print instead of starting.
    pub print: Option<Print>,
}

/// RocketMQ's tutorials start the gRPC proxy with this. Here gRPC is on without it.
pub const ENABLE_PROXY: &str = "--enable-proxy";

/// What to print instead of starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Print {
    /// Every key.
    All,
    /// The keys that are obeyed.
    Important,
}

/// Reads the arguments, without the program's name first.
///
/// # Errors
/// A text for the terminal: help that was asked for, or what is wrong. [`clap::Error::exit`] prints it.
pub fn parse(
    arguments: impl IntoIterator<Item = std::ffi::OsString>,
) -> Result<Options, clap::Error> {
    let program = std::ffi::OsString::from("mqbroker");
    let matches = command().try_get_matches_from(std::iter::once(program).chain(arguments))?;
    let print = match (matches.get_flag("all"), matches.get_flag("important")) {
        (true, _) => Some(Print::All),
        (false, true) => Some(Print::Important),
        (false, false) => None,
    };
    let mut settings = Vec::new();
    let mut ignored = Vec::new();
    for word in matches.get_many::<String>("settings").unwrap_or_default() {
        match word.split_once('=') {
            Some((key, value)) => settings.push((key.to_owned(), value.to_owned())),
            None => ignored.push(word.clone()),
        }
    }
    if let Some(addresses) = matches.get_one::<String>("namesrv") {
        settings.push(("namesrvAddr".to_owned(), addresses.clone()));
    }
    Ok(Options {
        files: matches
            .get_many::<PathBuf>("file")
            .map(|files| files.cloned().collect())
            .unwrap_or_default(),
        settings,
        ignored,
        print,
    })
}

fn command() -> Command {
    Command::new("mqbroker")
        .about("Runs a member of a broker group, or of several groups")
        .arg(
            Arg::new("file")
                .short('c')
                .long("configFile")
                .value_name("file")
                .value_parser(clap::value_parser!(PathBuf))
                .action(ArgAction::Append)
                .help("Broker configuration file (properties); repeat for each broker group"),
        )
        .arg(
            Arg::new("settings")
                .value_name("key=value")
                .num_args(0..)
                .help("Configuration keys, such as autoCreateTopicEnable=true; they override the file"),
        )
        .arg(
            Arg::new("namesrv")
                .short('n')
                .long("namesrvAddr")
                .value_name("addresses")
                .help("Nameserver addresses, such as 192.168.0.1:9876;192.168.0.2:9876"),
        )
        .arg(
            Arg::new("proxy")
                .long(ENABLE_PROXY.trim_start_matches('-'))
                .action(ArgAction::SetTrue)
                .help("Accepted for compatibility: gRPC is on by default (grpcServerPort)"),
        )
        .arg(
            Arg::new("all")
                .short('p')
                .long("printConfigItem")
                .action(ArgAction::SetTrue)
                .help("Print every configuration key with its effective value, and exit"),
        )
        .arg(
            Arg::new("important")
                .short('m')
                .long("printImportantConfig")
                .action(ArgAction::SetTrue)
                .help("Print the configuration keys that take effect, with their effective values, and exit"),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<Options, clap::Error> {
        parse(line.split_whitespace().map(std::ffi::OsString::from))
    }

    #[test]
    fn reads_the_options_of_rocketmq() {
        assert_eq!(
            options("-c conf/b.conf -n a:1;b:2 -p").unwrap(),
            Options {
                files: vec!["conf/b.conf".into()],
                settings: vec![("namesrvAddr".into(), "a:1;b:2".into())],
                ignored: Vec::new(),
                print: Some(Print::All)
            }
        );
        // RocketMQ's tutorials start a broker like this. RocketMQ ignores what comes after the options.
        let tutorial = options("-n a:1 autoCreateTopicEnable=true start").unwrap();
        assert_eq!(
            tutorial.settings,
            [("autoCreateTopicEnable", "true"), ("namesrvAddr", "a:1")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
        );
        assert_eq!(tutorial.ignored, ["start"]);
        assert!(options("-n a:1 --enable-proxy").unwrap().ignored.is_empty());
        let several = options("-c a.conf -c b.conf").unwrap().files;
        assert_eq!(several, [PathBuf::from("a.conf"), "b.conf".into()]);
        assert_eq!(options("-m").unwrap().print, Some(Print::Important));
        assert_eq!(options("").unwrap(), Options::default());
        assert!(options("-h").is_err_and(|error| !error.use_stderr()));
        assert!(options("-x").is_err_and(|error| error.use_stderr()));
    }
}
