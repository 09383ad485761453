//! `doctor`'s findings about broker groups that are missing from the routes. Pure.

use crate::command::findings::{Finding, catalog};
use crate::known_groups::Survey;

/// A nameserver that has not responded is left out: it has a finding of its own.
pub(super) fn findings(survey: &Survey<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, cluster) in &survey.absent() {
        findings.push(catalog::group_absent(name, cluster));
    }
    for (address, view) in survey.views() {
        for name in view.remembered.keys() {
            if !view.registered.contains(name)
                && let Some(other) = survey.registered_at(name)
            {
                findings.push(catalog::group_partly_registered(name, &other, &address));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use raftmq_client::Error;

    use super::*;
    use crate::known_groups::View;

    fn view(remembered: &[&str], registered: &[&str]) -> Result<View, Error> {
        let in_cluster = |name: &&str| ((*name).to_owned(), "c".to_owned());
        Ok(View {
            remembered: remembered.iter().map(in_cluster).collect(),
            registered: registered.iter().map(|name| (*name).to_owned()).collect(),
        })
    }

    #[test]
    fn a_group_is_absent_if_one_nameserver_remembers_it_and_none_has_it() {
        let survey = Survey(vec![
            ("silent", Err(Error::Closed)),
            ("older", view(&[], &["live", "partitioned"])),
            ("x", view(&["dead", "live", "partitioned"], &["live"])),
            ("y", view(&["dead", "live"], &["live"])),
        ]);
        let found: Vec<_> = findings(&survey).into_iter().map(|it| it.what).collect();
        assert_eq!(
            found,
            [
                "broker group dead of cluster c has no registered member: its messages are \
                 unreachable",
                "broker group partitioned is registered at nameserver older, but not at x",
            ]
        );
    }
}
