//! Routes together with the broker groups that are missing from them.
//!
//! A broker group that is down leaves all routes, so a route alone does not tell where a topic is.
//! On request, RaftMQ's nameservers add what they remember. Other nameservers ignore the request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::{QueueData, TopicConfig, TopicRouteData, from_json};
use crate::code::{request, response};
use crate::frame::RemotingCommand;
use crate::{dedup, retention};

/// Extension field of `GET_ROUTEINFO_BY_TOPIC`. If a request has it and a broker group is absent,
/// the response is a success even without a route, and has [`AbsentGroups`] in this field.
pub const FIELD: &str = "raftmqAbsent";

/// KV namespace of the broker groups that a nameserver remembers. Key: broker name. Value: cluster.
pub const KNOWN_GROUPS: &str = "KNOWN_BROKER_GROUPS";

/// By broker name.
pub type AbsentGroups = BTreeMap<String, AbsentGroup>;

/// A broker group that a nameserver remembers, and whose topics are not registered. A nameserver of
/// 0.10.0 sends neither `is_plain` nor `is_overdue`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AbsentGroup {
    /// Its cluster.
    pub cluster: String,
    /// Whether the nameserver knows its topics. It does not after its own restart.
    pub is_known: bool,
    /// Its queues of the requested topic when it left.
    pub queues: Option<QueueData>,
    /// Whether that topic had no [`essential_setting`].
    pub is_plain: bool,
    /// Whether it has had the time to register since the nameserver started.
    pub is_overdue: bool,
}

impl AbsentGroup {
    /// Whether it may have queues of the requested topic.
    pub fn may_have_topic(&self) -> bool {
        !self.is_known || self.queues.is_some()
    }

    /// Whether the brokers of `cluster` wait for it before they place keys or auto-create a topic.
    /// Otherwise each restart of a site could reorder keys. This is the only case in which a group
    /// stops a send to a topic that it is not known to have.
    pub fn is_awaited_by(&self, cluster: &str) -> bool {
        !self.is_known && !self.is_overdue && self.cluster == cluster
    }
}

/// A setting on which the topic's clients depend, and which an auto-created topic would lack.
pub fn essential_setting(topic: &TopicConfig) -> Option<String> {
    let kind = topic.attributes.get("message.type");
    if let Some(kind) = kind.filter(|it| ["FIFO", "LITE", "PRIORITY"].contains(&it.as_str())) {
        return Some(format!("message.type={kind}"));
    }
    let has_retention = topic.attributes.contains_key(retention::RESERVE_TIME);
    let settings = [
        ("order=true", topic.order),
        (dedup::WINDOW, dedup::window(topic).is_some()),
        (retention::RESERVE_TIME, has_retention),
    ];
    let found = settings.into_iter().find(|it| it.1);
    found.map(|it| it.0.to_owned())
}

/// What the nameservers say about one topic.
#[derive(Debug, Default)]
pub struct Listing {
    /// Empty if no registered broker group has the topic.
    pub route: TopicRouteData,
    /// No broker group of the route is among them.
    pub absent: AbsentGroups,
}

impl Listing {
    /// The request for a topic's listing.
    pub fn request(topic: &str) -> RemotingCommand {
        RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC)
            .with_field("topic", topic)
            .with_field("acceptStandardJsonOnly", "true")
            .with_field(FIELD, "true")
    }

    /// Whether a response makes it unnecessary to ask the other nameservers.
    pub fn is_final(response: &RemotingCommand) -> bool {
        response.code == response::SUCCESS && response.ext_fields.get(FIELD).is_none()
    }

    /// Merges the responses of several nameservers. `None` if none of them is usable.
    pub fn of(responses: impl IntoIterator<Item = RemotingCommand>) -> Option<Listing> {
        let mut listings = responses.into_iter().filter_map(Listing::of_one);
        let mut all = listings.next()?;
        for Listing { route, absent } in listings {
            if route.queue_datas.len() > all.route.queue_datas.len() {
                all.route = route;
            }
            for (name, group) in absent {
                let knowledge =
                    |it: &AbsentGroup| (it.queues.is_some(), it.is_known, it.is_overdue);
                if all.absent.get(&name).map(knowledge) < Some(knowledge(&group)) {
                    all.absent.insert(name, group);
                }
            }
        }
        for listed in &all.route.queue_datas {
            all.absent.remove(&listed.broker_name);
        }
        Some(all)
    }

    fn of_one(response: RemotingCommand) -> Option<Listing> {
        let absent = response.ext_fields.get(FIELD).unwrap_or("{}");
        match response.code {
            response::TOPIC_NOT_EXIST => Some(Listing::default()),
            response::SUCCESS => Some(Listing {
                absent: from_json(absent.as_bytes()).ok()?,
                route: TopicRouteData::from_json(&response.body.to_bytes()).ok()?,
            }),
            _ => None,
        }
    }
}

/// The cause and the remedy, for an error that an absent broker group leads to.
pub fn explain(name: &str) -> String {
    format!("broker group {name} is not registered: start it, or use mqadmin forgetBrokerGroup")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::to_json;

    fn response(listed: &[&str], absent: &str) -> RemotingCommand {
        let queues = |name: &&str| QueueData {
            broker_name: (*name).to_owned(),
            ..QueueData::default()
        };
        let route = TopicRouteData {
            queue_datas: listed.iter().map(queues).collect(),
            ..TopicRouteData::default()
        };
        let response = RemotingCommand::success().with_body(to_json(&route));
        response.with_field(FIELD, absent)
    }

    #[test]
    fn the_nameserver_that_knows_most_about_a_group_decides() {
        let restarted = response(&[], r#"{"a":{},"b":{},"c":{},"d":{}}"#);
        let other = r#"{"b":{"isKnown":true},"c":{"isKnown":true,"queues":{}}}"#;
        let listing = Listing::of([restarted, response(&["a"], other)]).unwrap();
        let absent = listing.absent.iter();
        let absent = Vec::from_iter(absent.map(|(name, it)| (&**name, it.may_have_topic())));
        assert_eq!(absent, [("b", false), ("c", true), ("d", true)]);
        assert!(Listing::of([response(&["a"], "[")]).is_none());
    }

    #[test]
    fn a_group_is_awaited_by_its_cluster_until_any_nameserver_has_waited_enough() {
        let restarted = || response(&[], r#"{"a":{"cluster":"c"}}"#);
        let group = &Listing::of([restarted()]).unwrap().absent["a"];
        assert!(group.is_awaited_by("c") && !group.is_awaited_by("other"));
        let older = response(&[], r#"{"a":{"cluster":"c","isOverdue":true}}"#);
        assert!(!Listing::of([restarted(), older]).unwrap().absent["a"].is_awaited_by("c"));
    }
}
