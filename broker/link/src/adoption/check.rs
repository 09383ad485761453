//! Finds what would not carry over from the source, and names the remedy.

use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::message::name;
use serde::Serialize;

use super::{Issue, SEAL_KEY, SEAL_VALUE, Settings, setting};

/// Half of the largest frame. RocketMQ ignores the limit that a pull names.
const PULL_BYTES_MAX: u64 = 8 << 20;

/// Features of the source that an adoption cannot follow, each with its consequence.
const UNSUPPORTED: [(&str, &str); 9] = [
    (
        "enableLmq",
        "light message queues are not copied; let their consumers finish",
    ),
    (
        "enableMultiDispatch",
        "a message is copied only to its main queue",
    ),
    (
        "enableSlaveActingMaster",
        "a slave would take the new group for its own",
    ),
    (
        "enableRemoteEscape",
        "pending messages could move to other broker groups",
    ),
    (
        "lockInStrictMode",
        "the master would ask the new group for queue locks",
    ),
    (
        "useSeparateRetryQueue",
        "retries by priority are not kept apart",
    ),
    (
        "timerRocksDBEnable",
        "pending timers cannot be counted at the end",
    ),
    (
        "transRocksDBEnable",
        "open transactions cannot be counted at the end",
    ),
    (
        "popConsumerKVServiceEnable",
        "unacknowledged pops cannot be counted at the end",
    ),
];

/// How a setting of the new group has to relate to the source's.
#[derive(Clone, Copy)]
enum Rule {
    Equal,
    AtLeast,
    AlsoOn,
}

const COMPARED: [(&str, Rule); 14] = [
    ("brokerClusterName", Rule::Equal),
    ("brokerPermission", Rule::Equal),
    ("messageDelayLevel", Rule::Equal),
    ("autoCreateTopicEnable", Rule::Equal),
    ("autoCreateSubscriptionGroup", Rule::Equal),
    ("defaultMessageRequestMode", Rule::Equal),
    ("fileReservedTime", Rule::AtLeast),
    ("maxMessageSize", Rule::AtLeast),
    ("timerMaxDelaySec", Rule::AtLeast),
    ("enablePropertyFilter", Rule::AlsoOn),
    ("recallMessageEnable", Rule::AlsoOn),
    ("aclEnable", Rule::AlsoOn),
    ("authenticationEnabled", Rule::AlsoOn),
    ("authorizationEnabled", Rule::AlsoOn),
];

/// The result of a check.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The number of topics that are copied.
    pub topics: u64,
    /// The number of their messages.
    pub messages: u64,
    /// The source's values of the settings that the new group needs too.
    pub settings: Settings,
    /// What keeps the new group from taking the routes.
    pub issues: Vec<Issue>,
    /// What changes for applications in any case.
    pub notices: Vec<String>,
}

impl Report {
    /// Checks the source's settings, and those of the new group if it exists.
    pub fn of(source: &Settings, target: Option<&Settings>) -> Report {
        let (mut report, is_on) = (Report::default(), |key| setting(source, key) == "true");
        let mut issue = |key, text| {
            report
                .issues
                .push(Issue::new(format!("Setting:{key}"), text))
        };
        for (key, consequence) in UNSUPPORTED.into_iter().filter(|it| is_on(it.0)) {
            issue(key, format!("turn off {key} at the source: {consequence}"));
        }
        for key in [
            "maxTransferBytesOnMessageInMemory",
            "maxTransferBytesOnMessageInDisk",
        ] {
            if setting(source, key)
                .parse()
                .is_ok_and(|it: u64| it > PULL_BYTES_MAX)
            {
                issue(
                    key,
                    format!("lower {key} at the source to {PULL_BYTES_MAX}, or pulls may fail"),
                );
            }
        }
        if setting(source, SEAL_KEY) == SEAL_VALUE {
            let text = "another group has adopted the source; if that group is gone for good, set";
            issue(SEAL_KEY, format!("{text} {SEAL_KEY}=0 there"));
        }
        for (key, rule) in COMPARED.into_iter().filter(|it| source.contains_key(it.0)) {
            let old = setting(source, key);
            if let Some(new) = target.map(|it| setting(it, key))
                && !rule.holds(old, new)
            {
                issue(
                    key,
                    format!("set {key}={old} in the new group, which has '{new}'"),
                );
            }
            if !rule.holds(old, "") {
                report.settings.insert(key.to_owned(), old.to_owned());
            }
        }
        let is_synchronous = match is_on("enableControllerMode") {
            true => is_on("allAckInSyncStateSet"),
            false => {
                is_on("enableDLegerCommitLog") || setting(source, "brokerRole") == "SYNC_MASTER"
            }
        };
        let mut notice = |text: &str| report.notices.push(text.to_owned());
        notice("offset message IDs change; find older messages by their unique key");
        notice("messages in BenchmarkTest, stored replies and other internal topics stay behind");
        if !is_synchronous {
            notice("the source does not wait for a replica, so its own failover can lose messages");
        }
        if is_on("aclEnable") {
            notice(
                "ACL 1.0 files cannot be compared: copy them to each member, and allow the \
                 members' addresses at the source",
            );
        }
        if is_on("recallMessageEnable") {
            notice("timers from before the cut cannot be recalled after it");
        }
        if source.contains_key("timerWheelEnable") {
            notice(
                "clients of a proxy inside the old broker ignore routes: move them to a separate \
                 proxy first",
            );
        }
        report
    }

    /// Checks a topic. `counts` has the number of messages in each queue.
    pub fn add_topic(&mut self, config: &TopicConfig, is_static: bool, counts: &[u64]) {
        let total = counts.iter().fold(0u64, |sum, it| sum.saturating_add(*it));
        self.topics += 1;
        self.messages = self.messages.saturating_add(total);
        let topic = &config.topic_name;
        if let Err(why) = name::check_topic(topic) {
            let text = "its clients keep working, but RaftMQ cannot change it or create it again";
            self.notices.push(format!("topic {topic}: {text} ({why})"));
        }
        let last = counts.iter().rposition(|count| *count > 0);
        let text = unsupported(config, is_static).map(str::to_owned);
        let text = text.or_else(|| unreadable(config, last?));
        self.issues
            .extend(text.map(|it| Issue::of_topic(topic, &it)));
    }
}

/// Why the source does not serve a queue, and the remedy. A missing read permission may be
/// deliberate, so only an operator grants it.
pub fn unreadable(config: &TopicConfig, queue_id: usize) -> Option<String> {
    let (topic, count) = (&config.topic_name, queue_id + 1);
    let at = format!("-b MASTER -t {topic}");
    if !perm::is_readable(config.perm) {
        return Some(format!("it is not readable; run updateTopicPerm {at} -p 6"));
    }
    (count > config.read_queue_nums.try_into().unwrap_or(0)).then(|| {
        format!("it has messages beyond its readQueueNums; run alterTopic {at} -r {count}")
    })
}

impl Rule {
    fn holds(self, old: &str, new: &str) -> bool {
        match self {
            Rule::Equal => old.split_whitespace().eq(new.split_whitespace()),
            Rule::AtLeast => matches!((old.parse::<u64>(), new.parse()), (Ok(a), Ok(b)) if a <= b),
            Rule::AlsoOn => old != "true" || new.eq_ignore_ascii_case("true"),
        }
    }
}

/// Why a topic of this kind cannot be copied with its offsets.
pub fn unsupported(config: &TopicConfig, is_static: bool) -> Option<&'static str> {
    let has = |key, value| setting(&config.attributes, key) == value;
    if is_static {
        Some("it is static; move its applications to an ordinary topic")
    } else if has("cleanup.policy", "COMPACTION") {
        Some("it is compacted; copy it with a link instead")
    } else if has("queue.type", "BatchCQ") {
        Some("it has batch queues; let its consumers finish")
    } else if has("message.type", "LITE") {
        Some("it has lite topics; let their consumers finish")
    } else {
        None
    }
}
