//! The checks of a pull, in the order RocketMQ makes them.

use std::collections::HashMap;
use std::sync::Arc;

use raftmq_proto::body::{
    EXPRESSION_SQL92, EXPRESSION_TAG, MessageModel, SubscriptionGroupConfig, TopicConfig, perm,
};
use raftmq_proto::code::response;
use raftmq_proto::filter::TagFilter;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::message::pull_sys_flag;

use crate::base::request::Refusal;
use crate::features::clients::GroupSubscription;
use crate::features::messaging::subscriptions::expressions::Selector;
use crate::features::messaging::subscriptions::rules::{
    MessageFilter, Rules, filter_of, parse_tags,
};

/// What forbids a pull (RocketMQ: `ForbiddenType`).
const FORBIDDEN_BROKER: i32 = 1;
const FORBIDDEN_GROUP: i32 = 2;
const FORBIDDEN_TOPIC: i32 = 3;
const FORBIDDEN_BROADCAST: i32 = 4;

/// A refusal of a pull. If a permission forbids the pull, the answer's header says which one (`forbiddenType`).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PullRefusal {
    pub(crate) refusal: Refusal,
    forbidden: Option<i32>,
}

impl PullRefusal {
    fn forbidden(by: i32, remark: String) -> PullRefusal {
        PullRefusal {
            refusal: Refusal::forbidden(remark),
            forbidden: Some(by),
        }
    }

    pub(crate) fn into_response(self) -> RemotingCommand {
        let response = self.refusal.into_response();
        match self.forbidden {
            Some(by) => response.with_field("forbiddenType", by.to_string()),
            None => response,
        }
    }
}

impl From<Refusal> for PullRefusal {
    fn from(refusal: Refusal) -> PullRefusal {
        PullRefusal {
            refusal,
            forbidden: None,
        }
    }
}

/// What this member knows about the group and the topic of a pull, for the checks.
pub(crate) struct PullContext {
    pub(crate) is_lite: bool,
    pub(crate) group: Option<Arc<SubscriptionGroupConfig>>,
    pub(crate) topic: Option<Arc<TopicConfig>>,
    pub(crate) registered: Option<GroupSubscription>,
}

/// What the answer to a pull needs once the checks have passed: the settings of its group and topic, and its filter.
#[derive(Debug, Clone)]
pub(crate) struct Allowed {
    pub(crate) group: Arc<SubscriptionGroupConfig>,
    pub(crate) topic: Arc<TopicConfig>,
    pub(crate) filter: TagFilter,
    /// The SQL92 expression that a message's properties must satisfy as well.
    pub(crate) expression: Option<Selector>,
    /// Length of the text that the filter was made from.
    subscription_len: usize,
}

impl Allowed {
    /// Filters retries by the group's SQL92 subscriptions, given as topic and expression.
    pub(crate) fn filter_retries(&mut self, rules: &Rules, subscriptions: Vec<(String, String)>) {
        let mut by_topic = HashMap::new();
        for (topic, text) in subscriptions {
            if let Ok(expression) = rules.expressions.compile(EXPRESSION_SQL92, &text) {
                self.subscription_len += topic.len() + text.len();
                by_topic.insert(topic, expression);
            }
        }
        self.expression = Some(Selector::ByOriginalTopic(by_topic));
    }

    /// Estimated memory of the filter in a long poll. An expression is counted for each poll that
    /// shares it, because any of them can keep it alive after it has left the cache.
    pub(crate) fn filter_bytes(&self) -> usize {
        const EXPANSION: usize = 10;
        const TAG_BYTES: usize = 192;
        match &self.filter {
            TagFilter::All => EXPANSION * self.subscription_len,
            TagFilter::Tags { tags, .. } => self.subscription_len + TAG_BYTES * (2 + tags.len()),
        }
    }
}

/// Checks a pull.
pub(crate) fn check(
    rules: &Rules,
    header: &PullMessageRequestHeader,
    facts: PullContext,
) -> Result<Allowed, PullRefusal> {
    if !perm::is_readable(rules.send.get().permission) {
        let text = format!("the broker[{}] pulling message is forbidden", rules.host);
        return Err(PullRefusal::forbidden(FORBIDDEN_BROKER, text));
    }
    if facts.is_lite && !rules.lite_pull {
        let text = format!(
            "the broker[{}] for lite pull consumer is forbidden",
            rules.host
        );
        return Err(PullRefusal::forbidden(FORBIDDEN_BROKER, text));
    }
    let name = &header.consumer_group;
    let Some(group) = facts.group else {
        let text = format!("subscription group [{name}] does not exist");
        return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text).into());
    };
    if !group.consume_enable {
        let text = format!("subscription group no permission, {name}");
        return Err(PullRefusal::forbidden(FORBIDDEN_GROUP, text));
    }
    let Some(topic) = facts.topic else {
        return Err(Refusal::no_topic(&header.topic).into());
    };
    if !perm::is_readable(topic.perm) {
        let text = format!("the topic[{}] pulling message is forbidden", header.topic);
        return Err(PullRefusal::forbidden(FORBIDDEN_TOPIC, text));
    }
    if header.queue_id < 0 || header.queue_id >= topic.read_queue_nums {
        return Err(Refusal::invalid(format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}]",
            header.queue_id, header.topic, topic.read_queue_nums
        ))
        .into());
    }
    let ((filter, expression), subscription_len) =
        if pull_sys_flag::has_subscription(header.sys_flag) {
            let text = header.subscription.as_deref().unwrap_or_default();
            let kind = header.expression_type.as_deref();
            (filter_of(rules, kind, text)?, text.len())
        } else {
            let registered = facts.registered.as_ref();
            let length = registered
                .and_then(|group| group.subscription.as_ref())
                .map_or(0, |subscription| subscription.sub_string.len());
            let filter = filter_of_group(rules, header, &group, facts.registered)?;
            (filter, length)
        };
    Ok(Allowed {
        group,
        topic,
        filter,
        expression: expression.map(Selector::Subscribed),
        subscription_len,
    })
}

fn filter_of_group(
    rules: &Rules,
    header: &PullMessageRequestHeader,
    group: &SubscriptionGroupConfig,
    registered: Option<GroupSubscription>,
) -> Result<MessageFilter, PullRefusal> {
    let rejected = |code, remark: &str| Err(Refusal::new(code, remark).into());
    let Some(registered) = registered else {
        let text = "the consumer's group info not exist";
        return rejected(response::SUBSCRIPTION_NOT_EXIST, text);
    };
    if !group.consume_broadcast_enable && registered.message_model == MessageModel::Broadcasting {
        let text = format!(
            "the consumer group[{}] can not consume by broadcast way",
            header.consumer_group
        );
        return Err(PullRefusal::forbidden(FORBIDDEN_BROADCAST, text));
    }
    let Some(subscription) = registered.subscription else {
        let text = "the consumer's subscription not exist";
        return rejected(response::SUBSCRIPTION_NOT_EXIST, text);
    };
    // A subscription to everything serves a client with a newer version until its next heartbeat: the newer one can only ask for less, and
    // clients filter again. A refusal would leave the client without messages for up to 30 s. Clients filter by tag only, so one that
    // asks by an expression has to wait.
    let by_tag = header.expression_type.as_deref().unwrap_or_default();
    let by_tag = by_tag.is_empty() || by_tag == EXPRESSION_TAG;
    let everything = subscription.sub_string == "*" && by_tag;
    if subscription.sub_version < header.sub_version && !everything {
        let text = "the consumer's subscription not latest";
        return rejected(response::SUBSCRIPTION_NOT_LATEST, text);
    }
    if !subscription.is_tag_type() {
        let (kind, text) = (&subscription.expression_type, &subscription.sub_string);
        return Ok((TagFilter::All, Some(rules.expressions.compile(kind, text)?)));
    }
    if subscription.class_filter_mode {
        return Ok((TagFilter::All, None));
    }
    Ok((parse_tags(&subscription.sub_string)?, None))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::body::SubscriptionData;

    use super::*;
    use crate::features::messaging::subscriptions::expressions::Expressions;

    fn rules() -> Rules {
        Rules {
            host: "h".to_owned(),
            send: crate::config::of_text("").node.send,
            lite_pull: true,
            expressions: Arc::new(Expressions::new(true)),
        }
    }

    fn header() -> PullMessageRequestHeader {
        PullMessageRequestHeader {
            consumer_group: "g".to_owned(),
            topic: "T".to_owned(),
            sub_version: 5,
            ..PullMessageRequestHeader::default()
        }
    }

    fn facts() -> PullContext {
        let subscription = SubscriptionData::of_tags("T", "a", 5).unwrap();
        PullContext {
            is_lite: false,
            group: Some(Arc::new(SubscriptionGroupConfig::new("g"))),
            topic: Some(Arc::new(TopicConfig::new("T", 4, 6))),
            registered: Some(GroupSubscription {
                message_model: MessageModel::Clustering,
                subscription: Some(subscription),
            }),
        }
    }

    fn refused(
        rules: &Rules,
        header: &PullMessageRequestHeader,
        facts: PullContext,
    ) -> (i32, Option<i32>) {
        let refusal = check(rules, header, facts).expect_err("a refusal");
        (refusal.refusal.code, refusal.forbidden)
    }

    #[test]
    fn refuses_in_the_order_of_rocketmq() {
        let closed = Rules {
            send: crate::config::of_text("brokerPermission=2").node.send,
            ..rules()
        };
        assert_eq!(
            refused(
                &closed,
                &header(),
                PullContext {
                    group: None,
                    ..facts()
                }
            ),
            (16, Some(1))
        );
        let no_lite = Rules {
            lite_pull: false,
            ..rules()
        };
        assert_eq!(
            refused(
                &no_lite,
                &header(),
                PullContext {
                    is_lite: true,
                    group: None,
                    ..facts()
                }
            ),
            (16, Some(1))
        );
        assert_eq!(
            refused(
                &rules(),
                &header(),
                PullContext {
                    group: None,
                    topic: None,
                    ..facts()
                }
            ),
            (26, None)
        );
        let disabled = SubscriptionGroupConfig {
            consume_enable: false,
            ..SubscriptionGroupConfig::new("g")
        };
        let with_group = |group| PullContext {
            group: Some(Arc::new(group)),
            ..facts()
        };
        assert_eq!(
            refused(
                &rules(),
                &header(),
                PullContext {
                    topic: None,
                    ..with_group(disabled)
                }
            ),
            (16, Some(2))
        );
        assert_eq!(
            refused(
                &rules(),
                &header(),
                PullContext {
                    topic: None,
                    ..facts()
                }
            ),
            (17, None)
        );
        let write_only = PullContext {
            topic: Some(Arc::new(TopicConfig::new("T", 4, 2))),
            ..facts()
        };
        assert_eq!(refused(&rules(), &header(), write_only), (16, Some(3)));
        for queue_id in [-1, 4, i32::MAX] {
            assert_eq!(
                refused(
                    &rules(),
                    &PullMessageRequestHeader {
                        queue_id,
                        ..header()
                    },
                    facts()
                ),
                (29, None)
            );
        }
        assert_eq!(
            refused(
                &rules(),
                &header(),
                PullContext {
                    registered: None,
                    ..facts()
                }
            ),
            (24, None)
        );
        let unsubscribed = GroupSubscription {
            message_model: MessageModel::Clustering,
            subscription: None,
        };
        assert_eq!(
            refused(
                &rules(),
                &header(),
                PullContext {
                    registered: Some(unsubscribed),
                    ..facts()
                }
            ),
            (24, None)
        );
        assert_eq!(
            refused(
                &rules(),
                &PullMessageRequestHeader {
                    sub_version: 6,
                    ..header()
                },
                facts()
            ),
            (25, None)
        );
        let no_broadcast = SubscriptionGroupConfig {
            consume_broadcast_enable: false,
            ..SubscriptionGroupConfig::new("g")
        };
        let broadcast = GroupSubscription {
            message_model: MessageModel::Broadcasting,
            subscription: None,
        };
        let facts = PullContext {
            registered: Some(broadcast),
            ..with_group(no_broadcast)
        };
        assert_eq!(refused(&rules(), &header(), facts), (16, Some(4)));
    }

    /// Clients filter by tag once more, but not by an SQL92 expression.
    #[test]
    fn a_subscription_to_everything_does_not_stand_in_for_a_newer_expression() {
        let everything = || PullContext {
            registered: Some(GroupSubscription {
                message_model: MessageModel::Clustering,
                subscription: Some(SubscriptionData::of_tags("T", "*", 5).unwrap()),
            }),
            ..facts()
        };
        for (kind, is_served) in [(None, true), (Some("TAG"), true), (Some("SQL92"), false)] {
            let newer = PullMessageRequestHeader {
                sub_version: 6,
                expression_type: kind.map(str::to_owned),
                ..header()
            };
            let code = check(&rules(), &newer, everything()).map_err(|no| no.refusal.code);
            assert_eq!(code.is_ok(), is_served, "{kind:?}");
            assert!(is_served || code.unwrap_err() == response::SUBSCRIPTION_NOT_LATEST);
        }
    }

    #[test]
    fn the_filter_comes_from_the_request_when_it_says_so_else_from_the_heartbeat() {
        let filter = |header: &PullMessageRequestHeader, facts| {
            check(&rules(), header, facts).unwrap().filter
        };
        assert_eq!(filter(&header(), facts()), TagFilter::parse("a").unwrap());
        let own = PullMessageRequestHeader {
            sys_flag: pull_sys_flag::SUBSCRIPTION,
            subscription: Some("b || c".to_owned()),
            ..header()
        };
        assert_eq!(
            filter(
                &own,
                PullContext {
                    registered: None,
                    ..facts()
                }
            ),
            TagFilter::parse("b||c").unwrap()
        );
        let broken = PullMessageRequestHeader {
            subscription: Some("||".to_owned()),
            ..own.clone()
        };
        assert_eq!(refused(&rules(), &broken, facts()), (23, None));
        let sql = PullMessageRequestHeader {
            expression_type: Some("SQL92".to_owned()),
            ..own.clone()
        };
        assert_eq!(refused(&rules(), &sql, facts()), (23, None));
        let sql = PullMessageRequestHeader {
            subscription: Some("a > 1".to_owned()),
            ..sql
        };
        let allowed = check(&rules(), &sql, facts()).unwrap();
        assert_eq!(allowed.filter, TagFilter::All);
        let selector = allowed.expression.unwrap();
        assert!(selector.expression_for("").unwrap().matches("a\u{1}2\u{2}"));
        let retry = PullMessageRequestHeader {
            topic: "%RETRY%g".to_owned(),
            ..own
        };
        assert_eq!(filter(&retry, facts()), TagFilter::parse("b||c").unwrap());
    }
}
