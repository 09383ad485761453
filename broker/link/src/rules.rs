//! Which topics a link copies, under which names, and in which broker group.

use std::hash::Hasher;

use raftmq_proto::filter::TagFilter;
use raftmq_proto::link::{LinkChange, LinkConfig, SourceQueue};
use raftmq_proto::message::name;
use siphasher::sip::SipHasher13;

const NAME_MAX: usize = 64;
const ID_MAX: usize = 16;
const GROUP_PREFIX: &str = "link-";
/// Most topic rules, nameservers and broker groups of a link.
const LIST_MAX: usize = 256;
/// Most bytes of a nameserver's address, a user's name or the tags.
const TEXT_MAX: usize = 1024;

/// The topic rules of a link. The first one that matches applies.
#[derive(Debug, Clone)]
pub struct Rules(Vec<Rule>);

#[derive(Debug, Clone)]
struct Rule {
    from: String,
    to: String,
    is_prefix: bool,
}

/// Whether a topic has a meaning to the broker, so that copies do not belong there.
fn is_reserved(topic: &str) -> bool {
    name::is_system_topic(topic)
        || name::is_sending_forbidden(topic)
        || name::group_of(topic).is_some()
        || topic.ends_with(&name::reply_topic(""))
}

impl Rule {
    fn parse(text: &str) -> Result<Rule, String> {
        let (from, to) = text.split_once('=').unwrap_or((text, text));
        let (from, to) = (from.trim(), to.trim());
        let (from, to, is_prefix) = match (from.strip_suffix('*'), to.strip_suffix('*')) {
            (Some(from), Some(to)) => (from, to, true),
            (None, None) => (from, to, false),
            _ => return Err("only one side ends with *".to_owned()),
        };
        for topic in [from, to]
            .into_iter()
            .filter(|it| !(is_prefix && it.is_empty()))
        {
            name::check_topic(topic).map_err(|error| error.to_string())?;
        }
        if is_reserved(to) {
            return Err(format!("{to} is reserved for the broker"));
        }
        Ok(Rule {
            from: from.to_owned(),
            to: to.to_owned(),
            is_prefix,
        })
    }
}

impl Rules {
    /// Reads [`LinkConfig::topics`].
    ///
    /// # Errors
    /// The text names the rule and the allowed forms.
    pub fn parse(rules: &[String]) -> Result<Rules, String> {
        let parse = |text: &String| {
            Rule::parse(text).map_err(|why| {
                format!(
                    "topic rule {text:?}: {why}; allowed are TOPIC, TOPIC=NEW, PREFIX* and \
                     PREFIX*=NEW*"
                )
            })
        };
        let rules: Vec<Rule> = rules.iter().map(parse).collect::<Result<_, _>>()?;
        let parsed = Rules(rules);
        for rule in parsed.0.iter().filter(|rule| !rule.is_prefix) {
            if let Some(Ok(first)) = parsed.target(&rule.from)
                && first != rule.to
            {
                let Rule { from, to, .. } = rule;
                return Err(format!(
                    "topic rule {from}={to} has no effect: an earlier rule copies {from} to {first}"
                ));
            }
        }
        Ok(parsed)
    }

    /// The source topics that are named in full.
    pub fn named(&self) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(|rule| !rule.is_prefix);
        named.map(|rule| rule.from.as_str())
    }

    /// The left side of each rule: `TOPIC` or `PREFIX*`.
    pub fn sources(&self) -> Vec<String> {
        let star = |rule: &Rule| if rule.is_prefix { "*" } else { "" };
        Vec::from_iter(self.0.iter().map(|it| it.from.clone() + star(it)))
    }

    /// Checks one of [`sources`](Self::sources).
    ///
    /// # Errors
    /// The text says why it is no topic or prefix.
    pub fn check_source(source: &str) -> Result<(), String> {
        match source.strip_suffix('*') {
            Some("") => Ok(()),
            prefix => name::check_topic(prefix.unwrap_or(source)).map_err(|it| it.to_string()),
        }
    }

    /// Whether a rule does not rename.
    pub fn keeps_a_name(&self) -> bool {
        self.kept_name().is_some()
    }

    /// The first topic or prefix that has the same name in the destination.
    pub fn kept_name(&self) -> Option<&str> {
        Some(&self.0.iter().find(|rule| rule.from == rule.to)?.from)
    }

    /// Whether the source's list of topics is needed.
    pub fn has_prefix(&self) -> bool {
        self.0.iter().any(|rule| rule.is_prefix)
    }

    /// The name of a source topic in the destination; `None` if the link does not copy it, and an
    /// error if the new name is not allowed. A prefix never matches a topic of the broker.
    pub fn target(&self, topic: &str) -> Option<Result<String, String>> {
        let target = self.0.iter().find_map(|rule| {
            let rest = topic.strip_prefix(&rule.from)?;
            let matches = match rule.is_prefix {
                true => !is_reserved(topic) && name::check_topic(topic).is_ok(),
                false => rest.is_empty(),
            };
            matches.then(|| format!("{}{rest}", rule.to))
        })?;
        Some(match name::check_topic(&target) {
            Err(error) => Err(format!("topic {topic} cannot be renamed: {error}")),
            Ok(()) if is_reserved(&target) => Err(format!("{target} is reserved for the broker")),
            Ok(()) => Ok(target),
        })
    }
}

/// The consumer group as which a link pulls and commits its offsets.
pub fn consumer_group(link: &str) -> String {
    format!("{GROUP_PREFIX}{link}")
}

/// The consumer group that has the offsets of this link alone. Links of several clusters may have
/// one name, and [`consumer_group`] then shows the progress of any of them.
pub fn own_consumer_group(link: &LinkConfig) -> Option<String> {
    (!link.id.is_empty()).then(|| format!("{}-{}", consumer_group(&link.name), link.id))
}

/// A new ID for a link, which sorts after `id` and after the hexadecimal IDs of new links.
pub fn next_id(id: &str, random: u64) -> String {
    let count = id
        .strip_prefix('r')
        .and_then(|it| it.get(..4)?.parse().ok());
    let count: u32 = count.unwrap_or(0);
    format!("r{:04}{:08x}", (count + 1).min(9999), random >> 32)
}

/// Whether one of [`Rules::sources`] selects a topic.
pub fn selects(source: &str, topic: &str) -> bool {
    match source.strip_suffix('*') {
        Some(prefix) => topic.starts_with(prefix) && !is_reserved(topic),
        None => source == topic,
    }
}

/// Whether a consumer group is named like that of a link.
pub fn is_consumer_group(group: &str) -> bool {
    group.starts_with(GROUP_PREFIX)
}

/// The one of [`LinkConfig::groups`] that copies a queue. Each group decides this by itself, also
/// for source brokers that are added later, so this function must not change.
pub fn owner<'a>(groups: &'a [String], queue: &SourceQueue) -> Option<&'a str> {
    let mut hasher = SipHasher13::new();
    hasher.write(queue.topic.as_bytes());
    hasher.write(&[0]);
    hasher.write(queue.broker_name.as_bytes());
    let turn = (hasher.finish() >> 1) + u64::from(queue.queue_id.cast_unsigned());
    let nth = turn.checked_rem(groups.len() as u64)?;
    groups.get(nth as usize).map(String::as_str)
}

/// The settings after a change, in the broker group `own`. A new link begins with its name only.
///
/// # Errors
/// The text names what is wrong. The SQL92 expression is not checked.
pub fn updated(old: LinkConfig, change: LinkChange, own: &str) -> Result<LinkConfig, String> {
    let mut groups = change.groups.unwrap_or_else(|| vec![own.to_owned()]);
    groups.sort();
    groups.dedup();
    let new = LinkConfig {
        source: change.source.unwrap_or(old.source),
        topics: change.topics.unwrap_or(old.topics),
        tags: change.tags.unwrap_or(old.tags),
        sql: change.sql.unwrap_or(old.sql),
        start_ms: change.start_ms.unwrap_or(old.start_ms),
        access_key: change.access_key.unwrap_or(old.access_key),
        tls: change.tls.unwrap_or(old.tls),
        paused: change.paused.unwrap_or(old.paused),
        groups: Some(old.groups)
            .filter(|it| !it.is_empty())
            .unwrap_or(groups),
        // The newest of the broker groups' IDs wins: see `next_id`.
        id: old.id.max(change.id.unwrap_or_default()),
        copies: change.copies.or(old.copies),
        ..old
    };
    check(&new, own).map(|()| new)
}

fn check(link: &LinkConfig, own: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !(1..=NAME_MAX).contains(&link.name.len()) || !link.name.chars().all(is_allowed) {
        return Err(format!(
            "the link name {:?} must have 1 to {NAME_MAX} letters, digits, - or _",
            link.name
        ));
    }
    if link.id.len() > ID_MAX || !link.id.chars().all(is_allowed) {
        return Err(format!(
            "the link ID {:?} must have at most {ID_MAX} letters, digits, - or _",
            link.id
        ));
    }
    for (what, list) in [
        ("source nameservers", &link.source),
        ("topic rules", &link.topics),
        ("broker groups", &link.groups),
    ] {
        if !(1..=LIST_MAX).contains(&list.len()) {
            let (name, count) = (&link.name, list.len());
            return Err(format!(
                "link {name} needs 1 to {LIST_MAX} {what}, not {count}"
            ));
        }
    }
    let texts = link.source.iter().chain(&link.groups);
    if let Some(long) = texts
        .chain([&link.tags, &link.access_key])
        .find(|it| it.len() > TEXT_MAX)
    {
        let (start, length) = (String::from_iter(long.chars().take(20)), long.len());
        return Err(format!(
            "{start:?}… has {length} bytes, the limit is {TEXT_MAX}"
        ));
    }
    for address in &link.source {
        let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains('/') && port.parse().is_ok_and(|it: u16| it > 0)
        });
        if !is_valid {
            return Err(format!(
                "the source nameserver {address:?} is not HOST:PORT"
            ));
        }
    }
    if !link.groups.iter().any(|group| group == own) {
        let groups = link.groups.join(", ");
        return Err(format!(
            "link {} is for the broker groups {groups}, but this one is {own}",
            link.name
        ));
    }
    TagFilter::parse(&link.tags).map_err(|error| format!("tags {:?}: {error}", link.tags))?;
    Rules::parse(&link.topics).map(drop)
}
