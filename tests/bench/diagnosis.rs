//! What the leader's diagnosis costs with many consumer groups, all of which are behind.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use raftmq_proto::body::{
    ConsumeType, ConsumerData, HeartbeatData, SubscriptionData, SubscriptionGroupConfig,
    SubscriptionGroupList, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Client, ClientOptions};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::ports::free_port;
use tokio::runtime::Runtime;

use crate::fleet::command;

const QUEUES: i32 = 8;
const GROUPS_PER_CLIENT: usize = 100;
const ROUNDS: usize = 3;

/// The share is that of the leader's schedule: a round, then a pause of 10 to 60 s.
pub(crate) fn table(runtime: &Runtime, groups: usize) -> Result<String> {
    let (mut cluster, mut ports) = (Cluster::prepare(Options::stock().steady())?, Vec::new());
    for member in &cluster.members {
        let (conf, port) = (std::fs::read_to_string(&member.conf)?, free_port()?);
        let more = format!("metricsExporterType=PROM\nmetricsPromExporterPort={port}\n");
        std::fs::write(&member.conf, conf + &more)?;
        ports.push(port);
    }
    cluster.launch()?;
    cluster.create_topic("T", QUEUES)?;
    let leader = cluster.wait_leader()?;
    let _connected = runtime.block_on(fill(&cluster.addresses()[leader], groups))?;
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        runtime.block_on(async { tokio::time::sleep(Duration::from_secs(15)).await });
        let url = format!("http://127.0.0.1:{}/metrics", ports[leader]);
        let page = std::process::Command::new("curl")
            .args(["-s", "--noproxy", "*", &url])
            .output()?;
        let page = String::from_utf8(page.stdout)?;
        let line = page
            .lines()
            .find(|it| it.starts_with("raftmq_diagnosis_seconds"));
        let (_, seconds) = line
            .and_then(|it| it.rsplit_once(' '))
            .context("no metric")?;
        times.push(seconds.parse::<f64>()?);
    }
    cluster.passed()?;
    let slowest = times.iter().copied().fold(0.0, f64::max);
    let share = 100.0 * slowest / (slowest + (150.0 * slowest).clamp(10.0, 60.0));
    Ok(format!(
        "\n| consumer groups | queues that are behind | rounds, s | % of a core |\n|---|---|---|---|\n\
         | {groups} | {} | {times:.3?} | {share:.2} |\n",
        groups * QUEUES as usize
    ))
}

/// Returns the clients, whose consumers stay connected for as long as they live.
async fn fill(leader: &str, groups: usize) -> Result<Vec<Client>> {
    let names = Vec::from_iter((0..groups).map(|nth| format!("group-{nth}")));
    let mut clients = Vec::new();
    for names in names.chunks(GROUPS_PER_CLIENT) {
        let client = Client::new(ClientOptions::default());
        let call = async |request: RemotingCommand| {
            let it = client
                .invoke(leader, request, Duration::from_secs(30))
                .await?;
            ensure!(it.code == response::SUCCESS, "{:?}", it.remark);
            Ok(())
        };
        for queue in (0..QUEUES).filter(|_| clients.is_empty()) {
            let zeros = ["defaultTopicQueueNums", "sysFlag", "bornTimestamp", "flag"];
            let mut send = command(request::SEND_MESSAGE, &zeros.map(|it| (it, &0 as _)));
            for (name, value) in [
                ("producerGroup", "p"),
                ("topic", "T"),
                ("defaultTopic", "T"),
            ] {
                send.ext_fields.insert(name, value);
            }
            call(
                send.with_field("queueId", queue.to_string())
                    .with_body(vec![0]),
            )
            .await?;
        }
        let group_config_list = names.iter().map(SubscriptionGroupConfig::new).collect();
        let create = command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[]);
        call(create.with_body(to_json(&SubscriptionGroupList { group_config_list }))).await?;
        let mut heartbeat = HeartbeatData {
            client_id: names[0].clone(),
            ..HeartbeatData::default()
        };
        for name in names {
            let topics = ["T".to_owned(), format!("%RETRY%{name}")];
            let all = topics
                .iter()
                .map(|it| SubscriptionData::of_tags(it, "*", 1));
            heartbeat.consumer_data_set.push(ConsumerData {
                group_name: name.clone(),
                consume_type: ConsumeType::ConsumePassively,
                subscription_data_set: all.collect::<Result<_, _>>()?,
                ..ConsumerData::default()
            });
        }
        call(command(request::HEART_BEAT, &[]).with_body(heartbeat.to_json())).await?;
        let places = names
            .iter()
            .flat_map(|name| (0..QUEUES).map(move |id| (name, id)));
        let commits = places.map(|(name, id)| {
            let place: [(_, &dyn ToString); 4] = [
                ("consumerGroup", name),
                ("topic", &"T"),
                ("queueId", &id),
                ("commitOffset", &0),
            ];
            call(command(request::UPDATE_CONSUMER_OFFSET, &place))
        });
        futures::future::try_join_all(commits).await?;
        clients.push(client);
    }
    Ok(clients)
}
