//! `doctor`'s findings about broker groups that are missing from the routes. Pure.

use super::doctor::{Finding, finding};
use crate::command::message_text::visible;
use crate::known_groups::Survey;

/// A nameserver that has not responded is left out: it has a finding of its own.
pub(super) fn findings(survey: &Survey<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, cluster) in &survey.absent() {
        let (name, cluster) = (visible(name), visible(cluster));
        findings.push(finding(
            format!(
                "broker group {name} of cluster {cluster} has no registered member: its messages \
                 are unreachable"
            ),
            format!(
                "start its members, which register once they have a leader; if it was retired or \
                 renamed: mqadmin forgetBrokerGroup -g {name}"
            ),
        ));
    }
    for (address, view) in survey.views() {
        for name in view.remembered.keys() {
            if !view.registered.contains(name)
                && let Some(other) = survey.registered_at(name)
            {
                findings.push(finding(
                    format!(
                        "broker group {} is registered at nameserver {other}, but not at {address}",
                        visible(name)
                    ),
                    "check namesrvAddr of its members and their logs; after a restart of the \
                     nameserver, wait a few seconds",
                ));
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
