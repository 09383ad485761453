//! The command line of `mqbroker`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command};

/// What the command line asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `-c`, once for each group of which this process runs a member; none: one member with all defaults.
    pub files: Vec<PathBuf>,
    /// `key=value`, `-n` (`namesrvAddr`) and `-pc` (`proxyConfigPath`): settings that override
    /// those of the files.
    pub settings: Vec<(String, String)>,
    /// All other arguments. They have no effect.
    pub ignored: Vec<String>,
    /// `-p` or `-m`: print instead of starting.
    pub print: Option<Print>,
    /// `--enable-proxy`, `-pc` or `-pm`: RocketMQ would run its proxy in this process.
    pub has_proxy: bool,
}

/// RocketMQ's tutorials start the gRPC proxy with this. Here gRPC is on without it.
pub const ENABLE_PROXY: &str = "--enable-proxy";

/// The proxy's options have two letters, which clap would take for two options.
const PROXY_OPTIONS: [(&str, &str); 3] = [
    ("-pc", "--proxyConfigPath"),
    ("-pm", "--proxyMode"),
    ("-bc", "--brokerConfigPath"),
];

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
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Options, clap::Error> {
    let program = OsString::from("mqbroker");
    let arguments = with_long_proxy_options(arguments.into_iter().collect());
    let matches = command().try_get_matches_from(std::iter::once(program).chain(arguments))?;
    let print = match (matches.get_flag("all"), matches.get_flag("important")) {
        (true, _) => Some(Print::All),
        (false, true) => Some(Print::Important),
        (false, false) => None,
    };
    let mut settings = Vec::new();
    let mut ignored = Vec::new();
    let mut words = matches
        .get_many::<String>("settings")
        .unwrap_or_default()
        .peekable();
    while let Some(word) = words.next() {
        // A shell splits `key = value` into three words.
        let mut word = word.clone();
        let sign = words.next_if(|it| it.starts_with('=') && !word.contains('='));
        word.extend(sign.cloned());
        let lacks_value = word.split_once('=').is_some_and(|it| it.1.is_empty());
        let value = words.next_if(|it| lacks_value && !it.contains('='));
        word.extend(value.cloned());
        match word.split_once('=') {
            Some((key, value)) => settings.push((key.to_owned(), value.to_owned())),
            None => ignored.push(word),
        }
    }
    if let Some(addresses) = matches.get_one::<String>("namesrv") {
        settings.push(("namesrvAddr".to_owned(), addresses.clone()));
    }
    if let Some(path) = matches.get_one::<String>("proxy-file") {
        settings.push((super::proxy::PATH_KEY.to_owned(), path.clone()));
    }
    Ok(Options {
        files: matches
            .get_many::<PathBuf>("file")
            .map(|files| files.cloned().collect())
            .unwrap_or_default(),
        settings,
        ignored,
        print,
        has_proxy: matches.get_flag("proxy")
            || matches.contains_id("proxy-file")
            || matches.contains_id("proxy-mode"),
    })
}

fn with_long_proxy_options(mut arguments: Vec<OsString>) -> Vec<OsString> {
    for at in 0..arguments.len() {
        let word = arguments[at].to_string_lossy().into_owned();
        let (name, value) = word.split_at(word.find('=').unwrap_or(word.len()));
        let next = arguments.get(at + 1).map(|next| next.to_string_lossy());
        // Without a value, `-pm` is `-p -m`.
        let has_value = !value.is_empty() || next.is_some_and(|next| !next.starts_with('-'));
        let long = PROXY_OPTIONS.iter().find(|(short, _)| *short == name);
        if let Some((_, long)) = long.filter(|_| has_value) {
            arguments[at] = format!("{long}{value}").into();
        }
    }
    arguments
}

fn command() -> Command {
    Command::new("mqbroker")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Runs a member of a broker group, or of several groups")
        .arg(
            Arg::new("file")
                .short('c')
                .long("configFile")
                .alias("brokerConfigPath")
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
                .help("Use conf/broker.conf if there is no -c; gRPC is enabled without this option"),
        )
        .arg(
            Arg::new("proxy-file")
                .long("proxyConfigPath")
                .value_name("file")
                .help("Also -pc. RocketMQ's proxy configuration [default: conf/rmq-proxy.json]"),
        )
        .arg(
            Arg::new("proxy-mode")
                .long("proxyMode")
                .value_name("mode")
                .value_parser(["local", "cluster"])
                .ignore_case(true)
                .help("Also -pm. Either mode is the same as --enable-proxy"),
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
        parse(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn reads_the_options_of_rocketmq() {
        assert_eq!(
            options("-c conf/b.conf -n a:1;b:2 -p").unwrap(),
            Options {
                files: vec!["conf/b.conf".into()],
                settings: vec![("namesrvAddr".into(), "a:1;b:2".into())],
                ignored: Vec::new(),
                print: Some(Print::All),
                has_proxy: false,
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

    #[test]
    fn reads_the_options_of_the_proxy() {
        let expected = Options {
            files: vec!["b.conf".into()],
            settings: vec![("proxyConfigPath".into(), "p.json".into())],
            has_proxy: true,
            ..Options::default()
        };
        for line in [
            "--enable-proxy -c b.conf -pc p.json",
            "-pm LOCAL -bc b.conf -pc=p.json",
            "--proxyMode cluster --brokerConfigPath b.conf --proxyConfigPath p.json",
        ] {
            assert_eq!(options(line).unwrap(), expected, "{line}");
        }
        for line in ["-p -c b.conf", "-pm -c b.conf"] {
            let options = options(line).unwrap();
            assert_eq!(
                (options.print, options.has_proxy),
                (Some(Print::All), false)
            );
        }
        assert!(options("-pm remote").is_err() && options("--enable-proxy -pc").is_err());
    }
}
