//! What `doctor` says about links.

use raftmq_client::Admin;
use raftmq_proto::body::ClusterInfo;
use raftmq_proto::link::{LinkConfig, LinkStatus};

use super::Survey;
use crate::command::findings::{Finding, catalog};
use crate::command::live::unchecked::Unchecked;

/// A longer lag is no failover.
const LAG_SECONDS_MAX: u64 = 60;

/// Problems and advice about all links of the cluster.
pub(crate) async fn findings(
    admin: &Admin,
    info: &ClusterInfo,
    gaps: &Unchecked,
) -> (Vec<Finding>, Vec<Finding>) {
    let survey = Survey::of(admin, info, None, None).await;
    let mut survey = gaps.ok("links", survey).unwrap_or_default();
    gaps.ok("links", survey.failure.take().map_or(Ok(()), Err));
    survey.findings()
}

impl Survey {
    /// Problems, and advice.
    pub(crate) fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        let (mut problems, mut advice) = (Vec::new(), Vec::new());
        for link in &self.links {
            let (name, broker) = (&link.config.name, &link.broker_name);
            problems.extend(trouble(link));
            if link.skipped > 0 {
                advice.push(catalog::link_skipped(name, broker, &link.skipped));
            }
            for warning in &link.warnings {
                advice.push(catalog::link_warning(name, broker, warning));
            }
            if link.config.paused {
                advice.push(catalog::link_paused(name, broker));
            }
        }
        for parts in self.links.chunk_by(|a, b| a.config.name == b.config.name) {
            problems.extend(self.disagreement(parts));
        }
        (problems, advice)
    }

    /// Each group copies only its share, so all of them need the link, with the same settings.
    fn disagreement(&self, parts: &[LinkStatus]) -> Option<Finding> {
        // A group that lacks an ID has a warning of its own.
        let have_ids = parts.iter().all(|it| !it.config.id.is_empty());
        let settings = |it: &LinkStatus| LinkConfig {
            created_ms: 0,
            id: match have_ids {
                true => it.config.id.clone(),
                false => String::new(),
            },
            ..it.config.clone()
        };
        parts.iter().find_map(|part| {
            let (name, groups) = (&part.config.name, &part.config.groups);
            // A broker group that was renamed keeps its former name in the link.
            let peers = || parts.iter().filter(|it| it.config.groups == *groups);
            let group = groups.iter().find(|group| {
                match parts.iter().find(|it| it.broker_name == **group) {
                    Some(other) => settings(other) != settings(part),
                    None if peers().count() >= groups.len() => false,
                    // A silent group has its own finding.
                    None => self.failure.is_none() || self.addresses.contains_key(*group),
                }
            })?;
            Some(catalog::link_differs(name, group))
        })
    }
}

fn trouble(link: &LinkStatus) -> Option<Finding> {
    let (name, group) = (&link.config.name, &link.broker_name);
    Some(match &link.error {
        _ if link.diverged_queues > 0 => catalog::link_diverged(name, group, &link.diverged_queues),
        Some(error) => catalog::link_fails(name, group, error),
        None if link.lag_seconds > LAG_SECONDS_MAX && !link.config.paused => {
            catalog::link_behind(name, group, &link.lag_seconds)
        }
        None => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_groups_need_the_same_link() {
        let part = |broker: &str, tags: &str| LinkStatus {
            broker_name: broker.to_owned(),
            config: LinkConfig {
                name: "east".to_owned(),
                groups: vec!["a".to_owned(), "b".to_owned()],
                tags: tags.to_owned(),
                ..LinkConfig::default()
            },
            ..LinkStatus::default()
        };
        let problems = |links| {
            let (problems, _) = Survey {
                links,
                ..Survey::default()
            }
            .findings();
            Vec::from_iter(problems.into_iter().map(|it| it.what))
        };
        assert_eq!(problems(vec![part("a", ""), part("b", "")]), [""; 0]);
        assert_eq!(problems(vec![part("a", ""), part("renamed", "")]), [""; 0]);
        assert_eq!(problems(vec![part("a", ""), part("renamed", "x")]).len(), 1);
        let expected = ["link east is missing or has other settings in b"];
        assert_eq!(problems(vec![part("a", "")]), expected);
        assert_eq!(problems(vec![part("a", ""), part("b", "x")]), expected);
    }
}
