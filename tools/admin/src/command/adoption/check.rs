//! Reads the source, the nameservers and the new group, and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_client::Admin;
use raftmq_link::adoption::check::Report;
use raftmq_link::adoption::{CLIENT_ID, Change, Issue, VERSION_4_9_4, is_carried, setting};
use raftmq_proto::body::{AclInfo, ConsumeType, UserInfo, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::sides::{OldBroker, Sides, WITHIN, group_at};
use crate::command::scaling::Group;

/// Leaves out the abandoned issues.
pub(super) async fn check(sides: &Sides<'_>, change: &Change) -> anyhow::Result<Report> {
    let (admin, (master, settings)) = (sides.admin, sides.master().await?);
    let mut report = Report::of(&settings, sides.target_settings().await?.as_ref());
    let topics = admin.topic_table(master).await?;
    let statics = topics.topic_queue_mapping_detail_map.unwrap_or_default();
    let old = OldBroker(admin, master);
    let (offsets, version) = (old.offsets().await?, version(admin, master).await?);
    for (topic, config) in &topics.topic_config_table {
        if is_carried(topic, setting(&settings, "brokerClusterName"), sides.name)
            && !sides.status.row.abandoned_topics.contains(topic)
        {
            let own = offsets.range(format!("{topic}@")..format!("{topic}A"));
            let ids = own.clone().flat_map(|it| it.1.keys());
            let count = ids.fold(config.read_queue_nums, |count, id| {
                count.max(id.saturating_add(1))
            });
            let queues = old.queues(topic, count.try_into().unwrap_or(0)).await?;
            let counts =
                Vec::from_iter(queues.iter().map(|(_, it)| it.end.saturating_sub(it.start)));
            report.add_topic(config, statics.contains_key(topic), &counts);
            for (key, offsets) in own {
                let stale = (0..).zip(&queues).find_map(|(id, (it, _))| {
                    (*offsets.get(&id)? > it.max.cast_signed()).then_some((id, it))
                });
                report.notices.extend(stale.map(|(id, it)| {
                    let offset = it.corrected_offset(version);
                    format!(
                        "the offset of {key} is beyond the end of queue {id}; as at the source, \
                         its consumers continue at offset {offset}"
                    )
                }));
            }
        }
    }
    for address in sides.nameservers(change).await? {
        let probe = RemotingCommand::request(request::RAFT_ADOPTION_STATUS);
        let text = match admin.invoke(&address, probe, WITHIN).await {
            Ok(_) => continue,
            Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                "cannot hide the old brokers; replace it with RaftMQ's mqnamesrv".to_owned()
            }
            Err(error) => format!("cannot be checked: {error}"),
        };
        report.issues.push(Issue::new(
            format!("Nameserver:{address}"),
            format!("nameserver {address} {text}"),
        ));
    }
    if let Some(target) = sides
        .target
        .as_ref()
        .filter(|_| setting(&settings, "authenticationEnabled") == "true")
    {
        let (old, new) = (
            rights(&group_at(admin, vec![master.to_owned()])).await?,
            rights(target).await?,
        );
        for (user, _) in old
            .iter()
            .filter(|(user, rights)| new.get(*user) != Some(rights))
        {
            let text = format!(
                "{user} is missing or has other rights in the new group; use copyUser and copyAcl"
            );
            report.issues.push(Issue::new(user, text));
        }
    }
    let clients = Clients::of(admin, master).await?;
    let popping =
        |group| format!("consumer group {group} pops: what is in flight at the cut comes twice");
    report.notices.extend(clients.popping.iter().map(popping));
    if !clients.has_producers {
        let text = "the source cannot list its producers, so the cut waits only for --waitSeconds";
        report.notices.push(text.to_owned());
    }
    report
        .issues
        .retain(|it| !change.abandoned.contains(&it.item));
    Ok(report)
}

async fn version(admin: &Admin, address: &str) -> anyhow::Result<i32> {
    let any = RemotingCommand::request(request::GET_BROKER_CONFIG);
    Ok(admin.invoke(address, any, WITHIN).await?.version)
}

/// What each user of ACL 2.0 may do, by `User:NAME`.
async fn rights(broker: &Group<'_>) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    // RocketMQ sends no body for an empty list.
    let or_empty = |body: Vec<u8>| match body.is_empty() {
        true => b"[]".to_vec(),
        false => body,
    };
    let users = or_empty(broker.query(request::AUTH_LIST_USER).await?);
    let acls = or_empty(broker.query(request::AUTH_LIST_ACL).await?);
    let mut all = BTreeMap::new();
    for user in from_json::<Vec<UserInfo>>(&users)? {
        let traits = [user.user_type, user.user_status].into_iter().flatten();
        all.insert(
            format!("User:{}", user.username),
            BTreeSet::from_iter(traits.map(|it| it.to_lowercase())),
        );
    }
    for acl in from_json::<Vec<AclInfo>>(&acls)? {
        for mut entry in acl.policies.into_iter().flat_map(|it| it.entries) {
            entry.actions.sort();
            entry.source_ips.sort();
            all.entry(acl.subject.clone())
                .or_default()
                .insert(format!("{entry:?}"));
        }
    }
    Ok(all)
}

/// The clients that send heartbeats to a broker.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) ids: BTreeSet<String>,
    pub(super) has_consumers: bool,
    popping: Vec<String>,
    /// RocketMQ lists them from 4.9.4 on.
    has_producers: bool,
}

impl Clients {
    pub(super) async fn of(admin: &Admin, address: &str) -> anyhow::Result<Clients> {
        let mut clients = Clients::default();
        // An earlier version may not respond to an unknown request at all.
        if version(admin, address).await? >= VERSION_4_9_4 {
            let all = admin.all_producers(address).await?.data.into_values();
            clients.ids.extend(all.flatten().map(|it| it.client_id));
            clients.has_producers = true;
        }
        for group in admin
            .group_table(address)
            .await?
            .subscription_group_table
            .into_keys()
        {
            match admin.consumer_connection_at(address, &group).await {
                Ok(found) => {
                    clients.has_consumers = true;
                    clients
                        .ids
                        .extend(found.connection_set.into_iter().map(|it| it.client_id));
                    clients
                        .popping
                        .extend((found.consume_type == ConsumeType::ConsumePop).then_some(group));
                }
                Err(error) if error.code() == Some(response::CONSUMER_NOT_ONLINE) => {}
                Err(error) => return Err(error.into()),
            }
        }
        clients.ids.remove(CLIENT_ID);
        Ok(clients)
    }
}

pub(super) fn describe(sides: &Sides<'_>, report: &Report) -> Vec<String> {
    let Report {
        topics, messages, ..
    } = report;
    let mut lines = vec![format!(
        "{}: {messages} messages in {topics} topics",
        sides.name
    )];
    if sides.target.is_none() {
        lines.push("the new group needs these settings:".to_owned());
        lines.extend([
            "  adoptBroker=true".to_owned(),
            format!("  brokerName={}", sides.name),
        ]);
        lines.extend(
            report
                .settings
                .iter()
                .map(|(key, value)| format!("  {key}={value}")),
        );
    }
    lines.extend(report.notices.iter().map(|it| format!("note: {it}")));
    lines.extend(report.issues.iter().map(|it| format!("issue: {it}")));
    lines
}
