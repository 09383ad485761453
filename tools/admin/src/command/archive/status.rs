//! `archiveStatus`.

use std::io::{self, Write};

use raftmq_proto::archive::ArchivedTopic;
use raftmq_proto::body::BrokerData;
use serde_json::{Value, json};

use super::{Group, Member, place, size, survey, time, within};
use crate::command::message_text::visible;
use crate::command::{Call, Command, clusters, regions};

pub(super) const COMMAND: Command = command! {
    "archiveStatus" as "ArchiveStatusCommand" => run,
    "Show the archive and the continuous backup of broker groups.",
    "g" "brokerName" Optional "only this broker group",
    "c" "clusterName" Optional "only this cluster",
    "b" "brokerAddr" Optional "only this member, such as a standby",
    "t" "topic" Optional "list only this topic",
    "s" "summary" Flag "list no topics",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given, with_topics) = (call.admin, call.given, !call.given.has("s"));
    let (mut groups, outcome) = match given.value("b") {
        Some(address) => {
            let member = BrokerData {
                broker_name: address.to_owned(),
                broker_addrs: [(0, address.to_owned())].into(),
                ..BrokerData::default()
            };
            survey(admin, &[&member], with_topics).await
        }
        None => {
            let info = admin.cluster_info().await?;
            survey(admin, &regions::chosen(&info, given)?, with_topics).await
        }
    };
    for group in &mut groups {
        let is_wanted = |it: &ArchivedTopic| given.value("t").is_none_or(|name| it.topic == name);
        group.status.topics.retain(is_wanted);
    }
    if !call.json(|| groups.iter().map(as_json).collect())? {
        if groups.is_empty() && outcome.is_ok() {
            writeln!(call.out, "no broker group has an archive")?;
        }
        for (nth, group) in groups.iter().enumerate() {
            write!(call.out, "{}", if nth > 0 { "\n" } else { "" })?;
            for line in lines(group) {
                writeln!(call.out, "{}", visible(&line))?;
            }
            write_topics(call.out, &group.status.topics)?;
        }
    }
    outcome?;
    let silent = Vec::from_iter(groups.into_iter().flat_map(|it| it.silent));
    anyhow::ensure!(
        silent.is_empty(),
        "the result is incomplete, because {} did not respond",
        silent.join(" and ")
    );
    match given.value("b").or_else(|| given.value("g")) {
        Some(_) => Ok(()),
        None => clusters::require_all(admin, given.value("c")).await,
    }
}

fn as_json(group: &Group) -> Value {
    let status = &group.status;
    let member = |Member { address, status }: &Member| {
        json!({
            "address": address,
            "url": status.url,
            "bucketError": status.bucket_error,
            "badObjects": status.bad_objects,
            "cacheBytes": status.cache_bytes,
        })
    };
    json!({
        "brokerName": group.name,
        "url": status.url,
        "prefix": status.prefix,
        "packs": status.packs,
        "bytes": status.bytes,
        "inheritedPacks": status.inherited_packs,
        "formerPrefixes": status.former_prefixes,
        "backlogBytes": status.backlog_bytes,
        "backlogMs": status.backlog_ms,
        "droppedMessages": status.dropped_messages,
        "uploadError": status.upload_error,
        "backup": status.backup,
        "topics": status.topics,
        "fromLeader": group.is_from_leader,
        "silentMembers": group.silent,
        "members": Vec::from_iter(group.members.iter().map(member)),
    })
}

fn lines(group: &Group) -> Vec<String> {
    let (name, status) = (&group.name, &group.status);
    let place = place(status).unwrap_or_else(|| "not created yet".to_owned());
    let mut lines = vec![format!("{name}: {place}")];
    let mut add = |label: &str, text: String| lines.push(format!("  {label:<10}{text}"));
    add(
        "stored",
        format!("{} in {} pack(s)", size(status.bytes), status.packs),
    );
    if status.is_versioned {
        add(
            "versioned",
            "deleted objects take space until a lifecycle rule expires them".to_owned(),
        );
    }
    if status.inherited_packs > 0 {
        let count = status.inherited_packs;
        add(
            "inherited",
            format!("{count} pack(s) are not copied yet: keep the original's objects"),
        );
    }
    for prefix in &status.former_prefixes {
        add(
            "former",
            format!("{} is still in the bucket", within(status, prefix)),
        );
    }
    let (backlog, seconds) = (size(status.backlog_bytes), status.backlog_ms / 1000);
    add("backlog", format!("{backlog} for {seconds} s"));
    if let Some(error) = &status.upload_error {
        add("error", error.clone());
    } else if !group.is_from_leader {
        add("uploads", "not checked: only the leader knows".to_owned());
    }
    if status.dropped_messages > 0 {
        add("dropped", format!("{} message(s)", status.dropped_messages));
    }
    if let Some(backup) = &status.backup {
        let (from, to) = (
            time(backup.earliest_timestamp),
            time(backup.latest_timestamp),
        );
        let state = match backup.earliest_timestamp {
            _ if !group.is_from_leader => "only the leader knows its progress".to_owned(),
            0 if backup.error.is_some() => "its range is unknown".to_owned(),
            0 => "no checkpoint yet".to_owned(),
            _ => format!(
                "restores {from} to {to}; {} wait",
                size(backup.backlog_bytes)
            ),
        };
        add(
            "backup",
            format!("window {}; {state}", period(backup.window_seconds)),
        );
        if let Some(error) = &backup.error {
            add("error", error.clone());
        }
    }
    for Member { address, status } in &group.members {
        // A check only reads the marker. The leader also knows whether it can write.
        let backup_error = status.backup.as_ref().and_then(|it| it.error.as_deref());
        let error = status.bucket_error.as_deref();
        let state = match error.or(status.upload_error.as_deref()).or(backup_error) {
            _ if status.url.is_empty() => "no archiveUrl",
            None if status.prefix.is_empty() => "not checked",
            error => error.unwrap_or("ok"),
        };
        add(
            "member",
            format!("{address}, cache {}: {state}", size(status.cache_bytes)),
        );
        for object in &status.bad_objects {
            add("error", object.clone());
        }
    }
    for address in &group.silent {
        add("member", format!("{address}: no response"));
    }
    lines
}

/// In the largest unit of `reserve.time` that is exact.
fn period(seconds: u64) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "m")].into_iter();
    let mut exact = units.filter(|(unit, _)| seconds > 0 && seconds.is_multiple_of(*unit));
    let (unit, name) = exact.next().unwrap_or((1, "s"));
    format!("{}{name}", seconds / unit)
}

pub(super) fn write_topics(out: &mut dyn Write, topics: &[ArchivedTopic]) -> io::Result<()> {
    let mut row = |[topic, retention, queues, messages, oldest]: [&str; 5]| {
        let topic = visible(topic);
        writeln!(
            out,
            "  {topic:<32} {retention:>10} {queues:>7} {messages:>14}  {oldest}"
        )
    };
    if !topics.is_empty() {
        row(["#Topic", "#Retention", "#Queues", "#Archived", "#Oldest"])?;
    }
    topics.iter().try_for_each(|it| {
        row([
            &it.topic,
            &match it.has_ended {
                true => "ended".to_owned(),
                false => period(it.retention_seconds),
            },
            &it.queues.to_string(),
            &it.messages.to_string(),
            &time(it.oldest_timestamp),
        ])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_checked_is_not_ok() {
        let mut member = Member::default();
        "s3://b".clone_into(&mut member.status.url);
        let group = Group {
            members: vec![member],
            silent: vec!["h:2".to_owned()],
            ..Group::default()
        };
        let text = lines(&group).join("\n");
        for words in [
            "only the leader knows",
            "MiB: not checked",
            "h:2: no response",
        ] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn a_leader_that_can_read_but_not_write_is_not_ok() {
        let mut member = Member::default();
        (member.status.url, member.status.prefix) = ("s3://b".into(), "id".into());
        member.status.upload_error = Some("denied".into());
        let group = Group {
            members: vec![member],
            ..Group::default()
        };
        assert!(lines(&group).pop().unwrap().ends_with("MiB: denied"));
    }
}
