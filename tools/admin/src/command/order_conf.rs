//! The list of an ordered topic's queues, `broker:queues;broker:queues`. Each nameserver has a copy, and they do not tell each other what
//! one of them missed or lost.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftmq_client::{Admin, Error};

use super::rollout::Rollout;
use super::servers::kv_config;
use super::servers::name_server_settings::addresses;

/// Namespace of the nameservers' key-value configuration that has these lists.
const NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// Sets or deletes the list. Returns whether every nameserver has done so.
pub(crate) async fn set(
    rollout: &mut Rollout,
    admin: &Admin,
    topic: &str,
    list: Option<&str>,
) -> bool {
    kv_config::set(rollout, admin, NAMESPACE, topic, list).await
}

/// The list that the nameservers have, if any. Those that do not answer are left out as long as one does.
pub(crate) async fn get(admin: &Admin, topic: &str) -> anyhow::Result<Option<String>> {
    let lists = lists(admin, topic).await?;
    let list = common(topic, &lists, "")?;
    Ok(list.map(ToOwned::to_owned))
}

/// The list with one broker's part added or replaced.
pub(crate) async fn with_part(admin: &Admin, topic: &str, part: &str) -> anyhow::Result<String> {
    let lists = lists(admin, topic).await?;
    let broker = broker_of(part);
    let list = common(topic, &lists, broker)?.unwrap_or_default();
    let mut parts = parts(list);
    parts.insert(broker, part);
    Ok(parts.into_values().collect::<Vec<_>>().join(";"))
}

/// Address and list of each nameserver that has one.
async fn lists(admin: &Admin, topic: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut lists = Vec::new();
    let mut silent: Option<Error> = None;
    let mut answers = 0;
    let mut requests = Vec::new();
    for address in addresses(admin)? {
        let one = Admin::start_secure(address, admin.instance().security())?;
        requests.push(async move {
            let list = one.order_conf(topic).await;
            one.shutdown().await;
            (address, list)
        });
    }
    for (address, list) in join_all(requests).await {
        match list {
            Ok(list) => {
                answers += 1;
                lists.extend(list.map(|list| (address.clone(), list)));
            }
            Err(error) => silent = Some(error),
        }
    }
    match silent {
        Some(error) if answers == 0 => Err(error.into()),
        _ => Ok(lists),
    }
}

/// The list on which the nameservers agree, apart from the part of the broker `except`. One that has no other parts is passed over: it
/// is new, or has lost its settings.
fn common<'a>(
    topic: &str,
    lists: &'a [(String, String)],
    except: &str,
) -> anyhow::Result<Option<&'a str>> {
    let others = |list: &'a str| {
        let mut parts = parts(list);
        parts.remove(except);
        parts
    };
    let mut full = lists.iter().filter(|(_, list)| !others(list).is_empty());
    let Some((address, list)) = full.next() else {
        return Ok(lists.first().map(|(_, list)| list.as_str()));
    };
    if let Some((other, differing)) = full.find(|(_, other)| others(other) != others(list)) {
        anyhow::bail!(
            "the nameservers differ in the queues of {topic}: {address} has {list}, and {other} \
             has {differing}; set the whole list at all of them: mqadmin updateOrderConf -m put \
             -t {topic} -v '{list}'"
        );
    }
    Ok(Some(list))
}

/// The parts of a list by their brokers.
fn parts(list: &str) -> BTreeMap<&str, &str> {
    let parts = list.split(';').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty());
    parts.map(|part| (broker_of(part), part)).collect()
}

fn broker_of(part: &str) -> &str {
    part.split(':').next().unwrap_or_default()
}
