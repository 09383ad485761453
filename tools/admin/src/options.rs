//! The command line as RocketMQ's tools read and describe it: short and long options after one or
//! two dashes, required options, groups of which exactly one is to be given, and help texts in the same
//! words and layout. Pure.

use std::collections::BTreeMap;

use raftmq_proto::units::{Unit, has_suffix};

use crate::nearest::nearest;

/// Widest line of a help text.
const HELP_WIDTH: usize = 110;

/// One option of a command.
#[derive(Clone, Copy, Debug)]
pub struct Opt {
    /// Name after one dash; empty for an option with a long name only.
    pub short: &'static str,
    /// Name after two dashes (one is accepted too).
    pub long: &'static str,
    /// Whether a value follows.
    pub takes_value: bool,
    /// What it means, for the help.
    pub description: &'static str,
    /// Whether it may be left out.
    pub need: Need,
}

/// Whether an option must be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// May be left out.
    Optional,
    /// Must be given.
    Required,
    /// Exactly one of all options marked so must be given.
    OneOf,
}

impl Opt {
    /// An option with a value.
    #[must_use]
    pub const fn value(
        short: &'static str,
        long: &'static str,
        need: Need,
        description: &'static str,
    ) -> Opt {
        Opt {
            short,
            long,
            takes_value: true,
            description,
            need,
        }
    }

    /// An option without a value.
    #[must_use]
    pub const fn flag(short: &'static str, long: &'static str, description: &'static str) -> Opt {
        Opt {
            short,
            long,
            takes_value: false,
            description,
            need: Need::Optional,
        }
    }

    fn key(&self) -> &'static str {
        if self.short.is_empty() {
            self.long
        } else {
            self.short
        }
    }

    fn usage(&self) -> String {
        let dashes = if self.short.is_empty() { "--" } else { "-" };
        let value = if self.takes_value { " <arg>" } else { "" };
        format!("{dashes}{}{value}", self.key())
    }
}

/// Declares an option: its short and long name, a [`Need`] or `Flag`, and its description.
macro_rules! option {
    ($short:literal $long:literal Flag $text:literal) => {
        $crate::options::Opt::flag($short, $long, $text)
    };
    ($short:literal $long:literal $need:ident $text:literal) => {
        $crate::options::Opt::value($short, $long, $crate::options::Need::$need, $text)
    };
}

/// Declares a command's options, each as in [`option`], or as `use` and one that is shared.
macro_rules! options {
    ($($($short:literal $long:literal $need:ident $text:literal)? $(use $shared:expr)?,)*) => {
        &[$($(option!($short $long $need $text))? $($shared)?),*]
    };
}

/// Options that every command of `mqadmin` has.
pub const COMMON: [Opt; 2] = [
    Opt::flag("h", "help", "Print help"),
    option! {
        "n" "namesrvAddr" Optional
        "Name server address list, eg: '192.168.0.1:9876;192.168.0.2:9876'"
    },
];

/// The options given on a command line.
#[derive(Clone, Debug, Default)]
pub struct Given {
    values: BTreeMap<&'static str, String>,
}

impl Given {
    /// The value of the option with this short name (long name where it has no short one), without
    /// blanks around it.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.trim())
    }

    /// The value of an option that has to be given: [`parse`] refuses a line without it.
    #[must_use]
    pub fn required(&self, key: &str) -> &str {
        self.value(key).unwrap_or_default()
    }

    /// Whether the option was given.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    /// The value read as a number, `default` when the option was not given.
    ///
    /// # Errors
    /// When the value is not such a number; the text names the option.
    pub fn number<N: std::str::FromStr>(&self, key: &str, default: N) -> anyhow::Result<N> {
        match self.value(key) {
            None => Ok(default),
            Some(text) => match text.parse() {
                Ok(number) => Ok(number),
                Err(_) => anyhow::bail!("option -{key} {text} is not a valid number"),
            },
        }
    }

    /// The value read as a size or a duration, `default` when the option was not given.
    ///
    /// # Errors
    /// When the value is no such number; the text names the option.
    pub fn amount<N: std::str::FromStr>(
        &self,
        key: &str,
        unit: Unit,
        default: N,
    ) -> anyhow::Result<N> {
        let Some(text) = self.value(key).filter(|it| has_suffix(it)) else {
            return self.number(key, default);
        };
        match unit.parse(text).map(|it| it.to_string().parse()) {
            Some(Ok(number)) => Ok(number),
            _ => anyhow::bail!(
                "option -{key} {text} is not a valid number: use {}",
                unit.allowed()
            ),
        }
    }

    /// The value read as a time in ms since 1970, `default` when the option was not given.
    ///
    /// # Errors
    /// When the value is neither a number nor a time.
    pub fn time(&self, key: &str, default: i64) -> anyhow::Result<i64> {
        self.number(key, default)
            .or_else(|_| crate::moment::of_option(key, self.required(key)))
    }

    /// The value read as a number from 1 to `max`, `default` when the option was not given.
    ///
    /// # Errors
    /// When the value is no such number.
    pub fn count(&self, key: &str, default: usize, max: usize) -> anyhow::Result<usize> {
        self.count_of(key, Unit::Count, default, max)
    }

    /// The same for a size or a duration.
    ///
    /// # Errors
    /// When the value is no such number.
    pub fn count_of(
        &self,
        key: &str,
        unit: Unit,
        default: usize,
        max: usize,
    ) -> anyhow::Result<usize> {
        let number = self.amount(key, unit, i64::try_from(default)?)?;
        match usize::try_from(number) {
            Ok(count) if (1..=max).contains(&count) => Ok(count),
            _ => anyhow::bail!("option -{key} {number} is out of range: 1 to {max}"),
        }
    }

    /// The value, `true` or `false` in any case; `default` when the option was not given.
    ///
    /// # Errors
    /// When the value is neither; the text names the option.
    pub fn boolean(&self, key: &str, default: bool) -> anyhow::Result<bool> {
        match self.value(key) {
            None => Ok(default),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(text) => anyhow::bail!("option -{key} {text} is not allowed: true or false"),
        }
    }

    /// The value read as Java's `Boolean.parseBoolean` does: true only for "true" in any case.
    #[must_use]
    pub fn truth(&self, key: &str) -> bool {
        self.value(key)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }
}

/// Why a command line was refused, in RocketMQ's words.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub struct Refused(String);

impl std::error::Error for Refused {}

/// Reads the arguments that follow the command's name.
///
/// As in RocketMQ, a long name may be cut short where it stays unique, and a value may follow a short name at once: `--cluster C`, `-r8`.
/// An option that is given twice has its first value.
///
/// A word after an option without value is passed over, as in RocketMQ: many write `topicList -c true`. Any other word that belongs to no
/// option is refused: most likely it is part of the value before it, which should have been quoted.
///
/// # Errors
/// For an unknown option, a missing value, a word that belongs to no option, two options of which only one is allowed, or a missing
/// required option, in this order of checks.
pub fn parse(options: &[Opt], arguments: &[String]) -> Result<Given, Refused> {
    let mut given = Given::default();
    let mut chosen: Option<&Opt> = None;
    let mut before: Option<&Opt> = None;
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let name = argument.strip_prefix('-').filter(|name| !name.is_empty());
        let Some(name) = name else {
            match before.take() {
                Some(option) if !option.takes_value => continue,
                before => return Err(stray(argument, before, &given)),
            }
        };
        let is_short = !name.starts_with('-');
        let name = name.strip_prefix('-').unwrap_or(name);
        if name.is_empty() {
            break;
        }
        let (name, mut value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (name, None),
        };
        let mut found = find(options, name).or_else(|| find_beginning(options, name));
        // A word behind it would be its value, so then it is a slip in a long name.
        let next = arguments.as_slice().first();
        if found.is_none()
            && is_short
            && value.is_none()
            && next.is_none_or(|next| next.starts_with('-'))
            && let Some((option, attached)) = find_attached(options, name)
        {
            found = Some(option);
            value = Some(attached.to_owned());
        }
        let Some(option) = found else {
            return Err(unknown(options, argument, name));
        };
        before = Some(option);
        if option.takes_value {
            if value.is_none() && next.is_some_and(|next| !looks_like_option(options, next)) {
                value = arguments.next().cloned();
            }
            if value.is_none() {
                return Err(Refused(format!(
                    "Missing argument for option: {}",
                    option.key()
                )));
            }
        } else if value.is_some() {
            return Err(Refused(format!("Unrecognized option: {argument}")));
        }
        if option.need == Need::OneOf {
            if let Some(earlier) = chosen.filter(|earlier| earlier.key() != option.key()) {
                return Err(Refused(format!(
                    "The option '{}' was specified but an option from this group has already been \
                     selected: '{}'",
                    option.key(),
                    earlier.key()
                )));
            }
            chosen = Some(option);
        }
        let first = given.values.entry(option.key());
        first.or_insert_with(|| value.unwrap_or_default());
    }
    if given.has("h") {
        return Ok(given);
    }
    let missing = missing(options, &given);
    match missing.as_slice() {
        [] => Ok(given),
        [one] => Err(Refused(format!("Missing required option: {one}"))),
        more => Err(Refused(format!(
            "Missing required options: {}",
            more.join(", ")
        ))),
    }
}

fn stray(word: &str, before: Option<&Opt>, given: &Given) -> Refused {
    Refused(match before {
        Some(option) if matches!(option.long, "password" | "secretKey") => format!(
            "a word after the value of -{} belongs to no option: quote a value that contains \
             whitespace",
            option.key()
        ),
        Some(option) => format!(
            "'{word}' after -{} {} belongs to no option: quote a value that contains whitespace",
            option.key(),
            given.required(option.key())
        ),
        None => format!("'{word}' belongs to no option"),
    })
}

fn unknown(options: &[Opt], argument: &str, name: &str) -> Refused {
    let meant = nearest(name, options.iter().map(|option| option.long));
    let hint = meant.map_or_else(String::new, |meant| format!(", did you mean --{meant}?"));
    Refused(format!("Unrecognized option: {argument}{hint}"))
}

fn find<'a>(options: &'a [Opt], name: &str) -> Option<&'a Opt> {
    options
        .iter()
        .find(|option| (!option.short.is_empty() && option.short == name) || option.long == name)
}

/// The only option whose long name begins like this.
fn find_beginning<'a>(options: &'a [Opt], name: &str) -> Option<&'a Opt> {
    let mut meant = options
        .iter()
        .filter(|option| option.long.starts_with(name));
    meant.next().filter(|_| meant.next().is_none())
}

/// The option with a short name of one letter that begins the word, and its value, the rest of the word.
fn find_attached<'a, 'w>(options: &'a [Opt], word: &'w str) -> Option<(&'a Opt, &'w str)> {
    let is_meant = |option: &&Opt| option.takes_value && option.short.len() == 1;
    let mut options = options.iter().filter(is_meant);
    options.find_map(|option| Some((option, word.strip_prefix(option.short)?)))
}

/// A value may begin with a dash (a negative number) unless it names an option.
fn looks_like_option(options: &[Opt], argument: &str) -> bool {
    let Some(name) = argument.strip_prefix('-') else {
        return false;
    };
    let name = name.strip_prefix('-').unwrap_or(name);
    find(options, name.split_once('=').map_or(name, |(name, _)| name)).is_some()
}

fn missing(options: &[Opt], given: &Given) -> Vec<String> {
    let with_need = |need| options.iter().filter(move |option| option.need == need);
    let is_given = |option: &Opt| given.has(option.key());
    let names = with_need(Need::OneOf).map(|it| format!("-{} {}", it.key(), it.description));
    let (names, mut missing) = (Vec::from_iter(names), Vec::new());
    if !names.is_empty() && !with_need(Need::OneOf).any(is_given) {
        missing.push(format!("[{}]", names.join(", ")));
    }
    let required = with_need(Need::Required).filter(|option| !is_given(option));
    missing.extend(required.map(|option| option.key().to_owned()));
    missing
}

/// The help text of a command, each line with its end.
#[must_use]
pub fn help(command_line: &str, options: &[Opt]) -> String {
    let mut sorted: Vec<&Opt> = options.iter().collect();
    sorted.sort_by_key(|option| option.key().to_lowercase());

    let mut usage = format!("usage: {command_line} ");
    let mut group_done = false;
    for (index, option) in sorted.iter().enumerate() {
        match option.need {
            Need::Required => usage.push_str(&option.usage()),
            Need::Optional => usage.push_str(&format!("[{}]", option.usage())),
            Need::OneOf if !group_done => {
                group_done = true;
                let members: Vec<String> = sorted
                    .iter()
                    .filter(|option| option.need == Need::OneOf)
                    .map(|option| option.usage())
                    .collect();
                usage.push_str(&members.join(" | "));
            }
            Need::OneOf => {}
        }
        if index + 1 < sorted.len() {
            usage.push(' ');
        }
    }
    let mut text = String::new();
    push_wrapped(&mut text, &usage, "usage: ".len());

    let names: Vec<String> = sorted
        .iter()
        .map(|option| {
            let value = if option.takes_value { " <arg>" } else { "" };
            if option.short.is_empty() {
                format!("    --{}{value}", option.long)
            } else {
                format!(" -{},--{}{value}", option.short, option.long)
            }
        })
        .collect();
    let widest = names.iter().map(String::len).max().unwrap_or(0);
    for (name, option) in names.iter().zip(&sorted) {
        let line = format!("{name:<widest$}   {}", option.description);
        push_wrapped(&mut text, &line, widest + 3);
    }
    text
}

/// Adds `line`, broken at blanks so that nothing is wider than the help; what follows a break is
/// indented.
fn push_wrapped(text: &mut String, line: &str, indent: usize) {
    let mut rest = line.to_owned();
    loop {
        if rest.len() <= HELP_WIDTH {
            text.push_str(rest.trim_end());
            text.push('\n');
            return;
        }
        // Help texts are ASCII, so that any index is a character's.
        let end = rest[..=HELP_WIDTH]
            .rfind(' ')
            .filter(|end| *end > indent)
            .unwrap_or(HELP_WIDTH);
        text.push_str(rest[..end].trim_end());
        text.push('\n');
        rest = format!("{:indent$}{}", "", rest[end..].trim_start());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: [Opt; 5] = [
        Opt::flag("h", "help", "Print help"),
        Opt::value("b", "brokerAddr", Need::OneOf, "to which broker"),
        Opt::value("c", "clusterName", Need::OneOf, "to which cluster"),
        Opt::value("t", "topic", Need::Required, "topic name"),
        Opt::flag("l", "list", "Use list format"),
    ];

    fn parse_words(words: &str) -> Result<Given, String> {
        let words: Vec<String> = words.split_whitespace().map(ToOwned::to_owned).collect();
        parse(&OPTIONS, &words).map_err(|refused| refused.to_string())
    }

    #[test]
    fn short_and_long_names_take_values() {
        for line in [
            "-t T -b h:1",
            "--topic T -brokerAddr h:1",
            "--topic=T -b=h:1",
        ] {
            let given = parse_words(line).unwrap();
            assert_eq!(
                (given.value("t"), given.value("b")),
                (Some("T"), Some("h:1")),
                "{line}"
            );
            assert!(!given.has("l"));
        }
        assert!(parse_words("-t T -c C -l").unwrap().has("l"));
        assert_eq!(parse_words("-t -1 -c C").unwrap().value("t"), Some("-1"));
    }

    #[test]
    fn refusals_have_rocketmq_s_words() {
        let refused = |line| parse_words(line).unwrap_err();
        assert_eq!(refused("-t"), "Missing argument for option: t");
        assert_eq!(refused("-t -c C"), "Missing argument for option: t");
        assert_eq!(refused("-b h:1"), "Missing required option: t");
        assert_eq!(
            refused("-l"),
            "Missing required options: [-b to which broker, -c to which cluster], t"
        );
        assert_eq!(refused("-t T -x"), "Unrecognized option: -x");
        assert_eq!(
            refused("--topci T"),
            "Unrecognized option: --topci, did you mean --topic?"
        );
        assert_eq!(
            refused("-t T -b 1 -c 2"),
            "The option 'c' was specified but an option from this group has already been selected: 'b'"
        );
    }

    #[test]
    fn a_word_too_many_is_refused_except_after_a_flag() {
        let given = parse_words("-l true -t T -c C").unwrap();
        assert_eq!(given.value("c"), Some("C"));
        assert_eq!(
            parse_words("-t a b -c C").unwrap_err(),
            "'b' after -t a belongs to no option: quote a value that contains whitespace"
        );
        assert_eq!(parse_words("T").unwrap_err(), "'T' belongs to no option");
    }

    /// Both are common on Unix, and RocketMQ's tool takes them.
    #[test]
    fn names_may_be_cut_short_and_values_attached() {
        for line in [
            "-tT -cC -l",
            "--top T --cluster C --li",
            "-top T -cluster=C -l",
        ] {
            let given = parse_words(line).unwrap();
            assert_eq!(
                (given.value("t"), given.value("c"), given.has("l")),
                (Some("T"), Some("C"), true),
                "{line}"
            );
        }
        // It stays a value, though an option begins like it.
        assert_eq!(
            parse_words("-t --top -c C").unwrap().value("t"),
            Some("--top")
        );
        // A slip is no value, and says what was meant.
        for (line, meant) in [
            ("-clustername C -t T", "--clusterName"),
            ("-tpoic=T -c C", "--topic"),
        ] {
            let refused = parse_words(line).unwrap_err();
            assert!(
                refused.ends_with(&format!("did you mean {meant}?")),
                "{refused}"
            );
        }
        assert_eq!(parse_words("- T").unwrap_err(), "'-' belongs to no option");
    }

    /// So a script can append options that its caller may have given, and the caller's count.
    #[test]
    fn an_option_that_is_given_twice_has_its_first_value() {
        let given = parse_words("-c mine -t T --clusterName default").unwrap();
        assert_eq!(given.value("c"), Some("mine"));
    }

    #[test]
    fn help_needs_nothing_else() {
        assert!(parse_words("-h").unwrap().has("h"));
    }

    #[test]
    fn numbers_are_checked_and_named() {
        let given = parse_words("-t 12 -c x").unwrap();
        assert_eq!(given.number("t", 0).unwrap(), 12);
        assert_eq!(given.number("l", 7).unwrap(), 7);
        assert_eq!(
            given.number("c", 0).unwrap_err().to_string(),
            "option -c x is not a valid number"
        );
        assert_eq!(given.count("t", 1, 12).unwrap(), 12);
        assert_eq!(
            given.count("t", 1, 11).unwrap_err().to_string(),
            "option -t 12 is out of range: 1 to 11"
        );
    }

    #[test]
    fn help_is_laid_out_as_rocketmq_s() {
        assert_eq!(
            help("mqadmin x", &OPTIONS),
            "usage: mqadmin x -b <arg> | -c <arg>  [-h] [-l] -t <arg>\n \
             -b,--brokerAddr <arg>    to which broker\n \
             -c,--clusterName <arg>   to which cluster\n \
             -h,--help                Print help\n \
             -l,--list                Use list format\n \
             -t,--topic <arg>         topic name\n"
        );
    }
}
