//! Sends over the gRPC API, on one connection to the leader, as an SDK makes them.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftmq_grpc::v2::messaging_service_client::MessagingServiceClient;
use raftmq_grpc::v2::{Code, Message, Resource, SendMessageRequest, SystemProperties};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::ports::free_port;
use tonic::transport::Channel;

use crate::rocket::{QUEUES, TOPIC};
use crate::work::{Outcome, Work, repeat};

/// Starts a group whose members serve gRPC, and returns the leader's URL with it.
pub(crate) fn start(options: Options) -> Result<(Cluster, String)> {
    let (mut cluster, mut urls) = start_members(options)?;
    cluster.create_topic(TOPIC, QUEUES)?;
    let url = urls.swap_remove(cluster.wait_leader()?);
    Ok((cluster, url))
}

/// Starts a group whose members serve gRPC, and returns their URLs with it.
pub(crate) fn start_members(options: Options) -> Result<(Cluster, Vec<String>)> {
    let mut cluster = Cluster::prepare(options)?;
    let mut urls = Vec::new();
    for member in &cluster.members {
        let port = free_port()?;
        let mut conf = std::fs::File::options().append(true).open(&member.conf)?;
        writeln!(conf, "grpcServerPort={port}")?;
        urls.push(format!("http://127.0.0.1:{port}"));
    }
    cluster.launch()?;
    Ok((cluster, urls))
}

#[derive(Clone)]
pub(crate) struct GrpcClient {
    api: MessagingServiceClient<Channel>,
    sent: Arc<AtomicU64>,
}

impl GrpcClient {
    pub(crate) async fn connect(url: &str) -> Result<GrpcClient> {
        let channel = Channel::from_shared(url.to_owned())?.connect().await?;
        Ok(GrpcClient {
            api: MessagingServiceClient::new(channel),
            sent: Arc::default(),
        })
    }

    pub(crate) async fn run(&self, work: Work, time: Duration) -> Result<Outcome> {
        let Work::Send { callers, bytes } = work else {
            bail!("the gRPC client only sends");
        };
        let client = self.clone();
        repeat(callers, time, 1, move |_| client.clone().send(bytes)).await
    }

    async fn send(mut self, bytes: usize) -> Result<()> {
        let nth = self.sent.fetch_add(1, Ordering::Relaxed);
        let message = Message {
            topic: Some(Resource {
                name: TOPIC.to_owned(),
                ..Resource::default()
            }),
            system_properties: Some(SystemProperties {
                message_id: format!("{nth:034X}"),
                queue_id: (nth % QUEUES as u64) as i32,
                ..SystemProperties::default()
            }),
            body: vec![7; bytes].into(),
            ..Message::default()
        };
        let mut request = tonic::Request::new(SendMessageRequest {
            messages: vec![message],
        });
        let client_id = tonic::metadata::MetadataValue::from_static("bench");
        request.metadata_mut().insert("x-mq-client-id", client_id);
        let response = self.api.send_message(request).await?.into_inner();
        let status = response.status.context("a response without a status")?;
        ensure!(status.code() == Code::Ok, "a send failed: {status:?}");
        Ok(())
    }
}
