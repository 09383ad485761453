//! The time from `kill -9` of the leader until a send is acknowledged, for each of our sides.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftmq_client::{Admin, Message, Producer};
use raftmq_tests::cluster::{Cluster, SERVING_WITHIN};
use raftmq_tests::figures::{Series, ms};

use crate::rocket::TOPICS;
use crate::side::Kind;

/// Lets the restarted member connect to the others and register before the next kill.
const SETTLE: Duration = Duration::from_secs(1);

/// Kills the leader, measures, and starts it again.
pub(crate) async fn measure(cluster: &mut Cluster, producer: &Producer) -> Result<Duration> {
    let admin = Admin::within(producer.instance().clone());
    let send = || producer.send(Message::new(TOPICS[0], vec![7; 1024]));
    leader_of_complete_group(cluster, &admin).await?;
    tokio::time::sleep(SETTLE).await;
    send().await?;
    let leader = leader_of_complete_group(cluster, &admin).await?;
    let killed = Instant::now();
    cluster.kill(leader)?;
    let sent = send().await;
    let time = killed.elapsed();
    cluster.start_member(leader)?;
    sent?;
    Ok(time)
}

/// Waits until every member has the whole log and votes.
async fn leader_of_complete_group(cluster: &Cluster, admin: &Admin) -> Result<usize> {
    let began = Instant::now();
    loop {
        let status = admin.member_status(&cluster.members[0].address()).await;
        if let Ok(members) = status.as_ref().map(|group| &group.members)
            && members
                .iter()
                .all(|it| it.answers && !it.recovering && it.lag_entries.unwrap_or(0) == 0)
            && let Some(leader) = members.iter().find(|it| it.role == "leader")
        {
            return cluster.index_of(leader.id.try_into()?);
        }
        ensure!(
            began.elapsed() < SERVING_WITHIN,
            "the group is not complete: {status:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) fn table(times: &BTreeMap<Kind, Series>) -> String {
    let mut text = String::from(
        "\n| leader kill to first acknowledged send | kills | min | p50 | p90 | max | p50 of ours |\n\
         |---|---|---|---|---|---|---|\n",
    );
    let ours = times.get(&Kind::Ours).and_then(|it| it.percentile(50));
    for (kind, series) in times {
        let at = |percent| series.percentile(percent).unwrap_or_default();
        let cells = [0, 50, 90, 100].map(|percent| ms(at(percent))).join(" | ");
        let ratio = ours.map(|ours| format!("{:.2}", at(50).div_duration_f64(ours)));
        let (name, kills, ratio) = (kind.name(), series.len(), ratio.unwrap_or_default());
        // Writing to a string does not fail.
        writeln!(text, "| {name} | {kills} | {cells} | {ratio} |").ok();
    }
    text
}
