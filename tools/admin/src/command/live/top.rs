//! `top`: what goes in and out right now, and which consumer groups are behind.

use std::io::IsTerminal as _;
use std::time::Duration;

use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_client::local_time::{LocalTime, now_ms};
use raftmq_proto::units::Unit;
use serde_json::{Value, json};

use super::lag::{Lag, Sample, put_off};
use super::{Call, Command};
use crate::command::message_text::visible;
use crate::text::front;

/// Consumer groups shown at most, those furthest behind.
const SHOWN_MAX: usize = 30;
/// Clears a terminal and goes to its top.
const CLEAR: &str = "\x1b[H\x1b[2J";

pub(super) const COMMAND: Command = command! {
    "top" as "TopCommand" => run,
    "Live: brokers, and consumer groups with their lag, its rate and the time to drain it.",
    "g" "group" Optional "only this consumer group",
    "i" "interval" Optional "refresh interval, in seconds (default: 2)",
    "l" "looks" Optional "number of refreshes (default: unlimited)",
};

/// A member of a broker group.
struct Member {
    group: String,
    id: i64,
    address: String,
    /// Whether it says that it leads.
    leads: bool,
    /// Messages per second in and out; `None` if it does not answer.
    tps: Option<[f64; 2]>,
}

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let interval = Duration::from_secs(call.given.amount("i", Unit::Seconds, 2_u64)?.max(1));
    let mut left = call.given.number("l", u64::MAX)?;
    let clears = std::io::stdout().is_terminal() && left > 1;
    let mut before: Option<Sample> = None;
    while left > 0 {
        let look = async { Ok((Sample::take(call.admin).await?, members(call.admin).await?)) };
        let (sample, members) = match look.await {
            Ok(seen) => seen,
            Err(error) => {
                put_off(error, before.is_some(), &mut left, interval).await?;
                continue;
            }
        };
        // Rates need two samples, so the first one is not shown.
        if before.is_none() {
            tokio::time::sleep(interval.min(Duration::from_secs(1))).await;
            before = Some(sample);
            continue;
        }
        let mut lags = sample.lags(before.as_ref());
        if let Some(group) = call.given.value("g") {
            lags.retain(|lag| lag.group == group);
            anyhow::ensure!(
                !lags.is_empty(),
                "no consumer group {group} has offsets; 'mqadmin consumerProgress' shows all groups"
            );
        }
        if call.given.has("json") {
            writeln!(call.out, "{}", as_json(&members, &lags))?;
        } else {
            let clear = if clears { CLEAR } else { "" };
            write!(call.out, "{clear}{}", page(&members, &lags))?;
        }
        call.out.flush()?;
        before = Some(sample);
        left -= 1;
        if left > 0 {
            tokio::time::sleep(interval).await;
        }
    }
    Ok(())
}

/// A member that takes longer is shown as unreachable, so that it does not stall the display.
const MEMBER_WITHIN: Duration = Duration::from_secs(2);

async fn members(admin: &Admin) -> anyhow::Result<Vec<Member>> {
    let (mut all, mut members) = (Vec::new(), Vec::new());
    for (name, group) in admin.cluster_info().await?.broker_addr_table {
        for (id, address) in group.broker_addrs {
            all.push((name.clone(), id, address));
        }
    }
    let requests = all.iter().map(|it| admin.broker_runtime(&it.2));
    let runtimes = join_all(requests.map(|it| tokio::time::timeout(MEMBER_WITHIN, it))).await;
    for ((name, id, address), runtime) in all.into_iter().zip(runtimes) {
        let runtime = runtime.ok().and_then(Result::ok);
        let leads = runtime.as_ref().is_some_and(|runtime| {
            runtime
                .table
                .get("brokerActive")
                .is_some_and(|active| active == "true")
        });
        let tps = runtime.map(|runtime| {
            ["putTps", "getTransferredTps"].map(|key| {
                let averages = runtime.table.get(key);
                let last = averages.and_then(|text| text.split(' ').next()?.parse().ok());
                last.unwrap_or(0.0)
            })
        });
        members.push(Member {
            group: name,
            id,
            address,
            leads,
            tps,
        });
    }
    drop_second_addresses(&mut members);
    Ok(members)
}

/// A leader with an endpoint is registered twice: there with id 0, and at its own address. Only the first one stays.
fn drop_second_addresses(members: &mut Vec<Member>) {
    let endpoints: Vec<String> = members
        .iter()
        .filter(|member| member.id == 0 && member.leads)
        .map(|member| member.group.clone())
        .collect();
    members.retain(|member| member.id == 0 || !member.leads || !endpoints.contains(&member.group));
}

fn page(members: &[Member], lags: &[Lag]) -> String {
    let mut text = format!(
        "{}\n\n{:<24}  {:<8}  {:<24}  {:>10}  {:>10}\n",
        LocalTime::from_epoch_ms(now_ms()).to_seconds_text(),
        "#Broker Name",
        "#Role",
        "#Addr",
        "#InTPS",
        "#OutTPS"
    );
    for member in members {
        let role = if member.id == 0 { "leader" } else { "follower" };
        let [come, go] = match member.tps {
            Some(tps) => tps.map(|tps| format!("{tps:.1}")),
            None => ["no answer", ""].map(str::to_owned),
        };
        text.push_str(&format!(
            "{:<24}  {role:<8}  {:<24}  {come:>10}  {go:>10}\n",
            front(&member.group, 24),
            member.address
        ));
    }
    text.push_str(&format!(
        "\n{:<40}  {:<40}  {:>12}  {:>10}  {:>10}  {:>9}\n",
        "#Consumer Group", "#Topic", "#Diff", "#InTPS", "#OutTPS", "#Drained"
    ));
    for lag in lags.iter().take(SHOWN_MAX) {
        let [come, consumed] = lag.rates.unwrap_or_default();
        text.push_str(&format!(
            "{:<40}  {:<40}  {:>12}  {come:>10.1}  {consumed:>10.1}  {:>9}\n",
            front(&visible(&lag.group), 40),
            front(&visible(&lag.topic), 40),
            lag.waiting,
            lag.drained_text()
        ));
    }
    if lags.len() > SHOWN_MAX {
        text.push_str(&format!(
            "and {} more with less lag\n",
            lags.len() - SHOWN_MAX
        ));
    }
    text
}

fn as_json(members: &[Member], lags: &[Lag]) -> Value {
    let members: Vec<Value> = members
        .iter()
        .map(|member| {
            json!({
                "brokerName": member.group,
                "brokerId": member.id,
                "address": member.address,
                "inTps": member.tps.map(|[come, _]| come),
                "outTps": member.tps.map(|[_, go]| go),
            })
        })
        .collect();
    let lags: Vec<Value> = lags.iter().map(Lag::as_json).collect();
    json!({"brokers": members, "consumerGroups": lags})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_bounded_and_says_what_is_left_out() {
        let lag = |waiting| Lag {
            group: format!("g{waiting}"),
            topic: "T".to_owned(),
            waiting,
            rates: Some([1.0, 3.0]),
        };
        let lags: Vec<Lag> = (0..100).map(lag).collect();
        let member = Member {
            group: "RaftNode00".to_owned(),
            id: 0,
            address: "h:1".to_owned(),
            leads: false,
            tps: None,
        };
        let page = page(&[member], &lags);
        assert!(
            page.contains("leader    h:1                        no answer"),
            "{page}"
        );
        assert!(page.ends_with("and 70 more with less lag\n"), "{page}");
        assert!(page.lines().count() < 40);
    }

    #[test]
    fn a_leader_with_an_endpoint_is_shown_once() {
        let member = |group: &str, id, leads| Member {
            group: group.to_owned(),
            id,
            address: format!("{group}:{id}"),
            leads,
            tps: None,
        };
        let mut members = vec![
            member("a", 0, true),
            member("a", 1, false),
            member("a", 2, true),
            // The registered leader of this group has just been replaced.
            member("b", 0, false),
            member("b", 1, true),
        ];
        drop_second_addresses(&mut members);
        let left: Vec<&str> = members.iter().map(|member| &*member.address).collect();
        assert_eq!(left, ["a:0", "a:1", "b:0", "b:1"]);
    }
}
