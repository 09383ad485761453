//! `doctor --production`: the checklist of `docs/production.md`, as far as servers report it.

mod checks;
mod facts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Value, json};

use crate::command::message_text::visible;
use checks::{Finding, Level, MANUAL, Outcome};
pub(super) use facts::Facts;

pub(super) struct Report {
    outcomes: Vec<Outcome>,
    manual: Vec<(&'static str, String)>,
}

fn label(level: Option<Level>) -> &'static str {
    match level {
        None => "ok",
        Some(Level::Advice) => "advice",
        Some(Level::Unchecked) => "unchecked",
        Some(Level::Problem) => "problem",
    }
}

impl Report {
    /// `absent_groups` are those that nameservers remember, and that have no registered member.
    pub(super) fn of(mut facts: Facts, absent_groups: &[String]) -> Report {
        let learners = facts.add_missing(absent_groups).join(", ");
        let mut manual = Vec::from(MANUAL.map(|(name, text)| (name, text.to_owned())));
        if !learners.is_empty() {
            let text = format!("{learners}: not in the routes, so check their config by hand");
            manual.push(("learners", text));
        }
        Report {
            outcomes: checks::judge(&facts),
            manual,
        }
    }

    /// Fails unless every check has passed or has only advice, and `doctor` has no `problems`.
    pub(super) fn result(&self, problems: usize) -> anyhow::Result<()> {
        let count = |level| {
            let outcomes = self.outcomes.iter();
            outcomes.filter(|it| it.level() == Some(level)).count()
        };
        let counts = [
            (count(Level::Problem), "check(s) failed"),
            (count(Level::Unchecked), "check(s) could not be completed"),
            (problems, "problem(s) in the running cluster"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(counts.map(|(count, what)| format!("{count} {what}")));
        anyhow::ensure!(
            parts.is_empty(),
            "not ready for production: {}",
            parts.join(", ")
        );
        Ok(())
    }

    /// `problems` is what `doctor --json` prints without the option.
    pub(super) fn json(&self, problems: &Value) -> Value {
        let finding = |(place, found): &(String, Finding)| {
            json!({"level": label(Some(found.level)), "where": place, "what": found.what,
                "why": found.why, "remedy": found.fix})
        };
        let checks = self.outcomes.iter().map(|it| {
            let findings = Value::from_iter(it.findings.iter().map(finding));
            json!({"name": it.name, "status": label(it.level()), "findings": findings})
        });
        let manual = self.manual.iter();
        let manual = manual.map(|(name, text)| json!({"name": name, "what": text}));
        json!({"problems": problems, "checks": Value::from_iter(checks),
            "manual": Value::from_iter(manual)})
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\nproduction checklist (docs/production.md):")?;
        for outcome in &self.outcomes {
            writeln!(out, "{:>9}  {}", label(outcome.level()), outcome.name)?;
        }
        // One failed request leaves many checks incomplete, and is printed once.
        let mut all = BTreeMap::<_, Vec<&str>>::new();
        for outcome in &self.outcomes {
            for (place, found) in &outcome.findings {
                let names = all.entry((found, place)).or_default();
                if !names.contains(&outcome.name) {
                    names.push(outcome.name);
                }
            }
        }
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|((found, _), names)| {
            let position = self.outcomes.iter().position(|it| names[0] == it.name);
            (std::cmp::Reverse(found.level), position)
        });
        for ((found, place), names) in all {
            writeln!(
                out,
                "\n{:>9}: [{}] {}: {}\n      why: {}\n       do: {}",
                label(Some(found.level)),
                names.join(", "),
                visible(place),
                visible(&found.what),
                found.why,
                visible(&found.fix)
            )?;
        }
        writeln!(out, "\nonly you can check these:")?;
        for (name, text) in &self.manual {
            writeln!(out, "  [ ] {name}: {}", visible(text))?;
        }
        Ok(())
    }
}
