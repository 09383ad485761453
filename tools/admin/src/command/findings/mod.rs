//! What `doctor` reports. Each kind of finding is a function of the [`catalog`].

use std::collections::BTreeMap;
use std::fmt::Display;

use raftmq_proto::diagnosis::shell_word;
use serde_json::{Value, json};

use super::message_text::visible;

/// Defines a function for each finding, whose name is its identifier. With `from`, members describe
/// the problem themselves, under that key of their runtime information.
macro_rules! findings {
    ($($id:ident($($value:ident),*) $(from $key:literal)?: $what:literal, $remedy:literal;)*) => {
        $(#[allow(clippy::too_many_arguments, reason = "one for each value")]
        pub(crate) fn $id($($value: &dyn std::fmt::Display),*) -> super::Finding {
            let values = [$((stringify!($value), $value)),*];
            let what = format!($what);
            $(#[allow(unused_variables, reason = "a remedy need not have every value")]
            let $value = super::in_remedy(stringify!($value), $value);)*
            super::Finding::new(stringify!($id), what, format_args!($remedy), &values)
        })*

        /// The finding with an identifier, if there is one and it has all its values.
        pub(crate) fn named(id: &str, values: &super::BTreeMap<String, String>) -> Option<super::Finding> {
            match id {
                $(stringify!($id) => Some($id($(values.get(stringify!($value))?),*)),)*
                _ => None,
            }
        }

        pub(crate) const REPORTED: &[(&str, super::Reported)] = &[$($(($key, $id),)?)*];

        /// Each identifier with the names of its values.
        #[cfg(test)]
        pub(super) const ALL: &[(&str, &[&str])] = &[$((stringify!($id), &[$(stringify!($value)),*])),*];
    };
}

pub(crate) mod catalog;

const SHOWN_MAX: usize = 10;

/// Makes a finding from a broker group, a member's address, and that member's description.
type Reported = fn(&dyn Display, &dyn Display, &dyn Display) -> Finding;

/// Something wrong, and its remedy. Its texts are safe to print on a terminal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) what: String,
    pub(crate) remedy: String,
    pub(crate) id: &'static str,
    pub(crate) values: BTreeMap<&'static str, String>,
}

fn printable(text: impl Display) -> String {
    visible(&text.to_string()).into_owned()
}

/// Remedies have these names as arguments of commands, and clients have chosen them.
fn in_remedy(name: &str, value: &dyn Display) -> String {
    match name {
        "consumer_group" | "topic" | "message" => shell_word(&value.to_string()),
        _ => value.to_string(),
    }
}

impl Finding {
    fn new(
        id: &'static str,
        what: impl Display,
        remedy: impl Display,
        values: &[(&'static str, &dyn Display)],
    ) -> Finding {
        Finding {
            what: printable(what),
            remedy: printable(remedy),
            id,
            values: values
                .iter()
                .map(|(name, it)| (*name, printable(it)))
                .collect(),
        }
    }

    /// Names the servers to which the finding applies.
    pub(crate) fn at(mut self, servers: &str) -> Finding {
        let servers = printable(servers);
        self.what = format!("{servers}: {}", self.what);
        self.values.insert("where", servers);
        self
    }

    pub(crate) fn json(&self) -> Value {
        json!({"id": self.id, "problem": self.what, "remedy": self.remedy, "values": self.values})
    }

    /// Three lines, of which the first begins with `kind`.
    pub(crate) fn text(&self, kind: &str) -> String {
        let Finding {
            what, remedy, id, ..
        } = self;
        format!("{kind:>7}: {what}\n     do: {remedy}\n     id: {id}")
    }
}

/// The texts of findings. Those that follow the first [`SHOWN_MAX`] of an identifier are counted.
pub(crate) fn summary<'a>(findings: impl Iterator<Item = &'a Finding>, kind: &str) -> Vec<String> {
    let (mut counts, mut texts) = (BTreeMap::<_, usize>::new(), Vec::new());
    for found in findings {
        let count = counts.entry(found.id).or_default();
        *count += 1;
        texts.extend((*count <= SHOWN_MAX).then(|| found.text(kind)));
    }
    let long = counts.into_iter().filter(|(_, count)| *count > SHOWN_MAX);
    texts.extend(
        long.map(|(id, count)| {
            format!("{kind:>7}: and {} more with the id {id}", count - SHOWN_MAX)
        }),
    );
    texts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The cells of each row in the manual, by its identifier.
    fn manual() -> BTreeMap<&'static str, Vec<&'static str>> {
        let lines = include_str!("../../../../../docs/doctor.md").lines();
        let rows = lines.filter_map(|it| it.strip_prefix("| `")?.split_once("` |"));
        rows.map(|(id, rest)| (id, rest.split('|').map(str::trim).collect()))
            .collect()
    }

    #[test]
    fn the_manual_has_each_finding_with_its_values() {
        let listed = manual()
            .into_iter()
            .map(|(id, cells)| (id, cells[2].replace('`', "")));
        let defined = catalog::ALL
            .iter()
            .map(|(id, values)| (*id, values.join(", ")));
        assert_eq!(BTreeMap::from_iter(listed), BTreeMap::from_iter(defined));
    }

    #[test]
    fn the_console_translates_each_problem_with_its_values() {
        let source = include_str!("../../../../console/web/findings.js");
        let (_, table) = source.split_once("FINDINGS = {").unwrap();
        let entries = table.split_once("\n};").unwrap().0.split("  ],");
        let translated = entries.filter_map(|it| it.trim().split_once(": ["));
        let translated = translated.map(|(id, texts)| {
            let names = texts
                .split('{')
                .filter_map(|it| Some(it.split_once('}')?.0));
            (id, BTreeSet::from_iter(names))
        });
        let manual = manual();
        // The console shows only the problems of `doctor`, but all verdicts of `diagnose`.
        let is_shown = |id| manual[id][0] != "advice" || id == "consumers_slow";
        let problems = catalog::ALL.iter().filter(|it| is_shown(it.0));
        let problems = problems.map(|(id, values)| (*id, values.iter().copied().collect()));
        assert_eq!(
            BTreeMap::from_iter(translated),
            BTreeMap::from_iter(problems)
        );
    }

    #[test]
    fn many_findings_of_one_kind_are_summed_up() {
        let many = (0..12_000).map(|n| catalog::group_silent(&n));
        let findings = Vec::from_iter(many.chain([catalog::no_broker()]));
        let texts = summary(findings.iter(), "problem");
        assert!(texts[SHOWN_MAX].ends_with("id: no_broker"));
        assert_eq!(
            texts[SHOWN_MAX + 1..],
            ["problem: and 11990 more with the id group_silent"]
        );
    }

    #[test]
    fn a_value_is_one_word_of_a_command() {
        let found = catalog::message_dead_letter(&"a|b", &"it's $(x)");
        assert!(
            found.remedy.ends_with(r"-g 'a|b' -k 'it'\''s $(x)'"),
            "{found:?}"
        );
        assert!(found.what.ends_with("%DLQ%a|b"), "{found:?}");
    }

    #[test]
    fn a_value_cannot_control_the_terminal() {
        let found = catalog::security_warning(&"a\n\u{1b}[2J").at("broker h:1");
        let expected = "problem: broker h:1: a\\n\\u{1b}[2J\n     do: change that setting or \
                        file\n     id: security_warning";
        assert_eq!(found.text("problem"), expected);
        let values = json!({"warning": "a\\n\\u{1b}[2J", "where": "broker h:1"});
        assert_eq!(found.json()["values"], values);
    }
}
