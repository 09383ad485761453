//! Requests to other servers: nameservers, broker groups, and the sources of links and adoptions.
//!
//! All of them pass through [`Servers::outcomes`] or [`invoke`], where a simulation takes over.

use std::time::Duration;

use raftmq_proto::absent::Listing;
use raftmq_proto::body::{ClusterInfo, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::sim;
use raftmq_remoting::{Client, ClientError};
use serde::de::DeserializeOwned;

/// Why a request has no usable response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Unreachable(String),
    /// The server's address, and the code and remark of its response.
    #[error("{0} responded with code {1}: {2:.300}")]
    Rejected(String, i32, String),
    #[error("{0} sent an unreadable response: {1}")]
    Unreadable(String, String),
}

impl Failure {
    pub(crate) fn rejected(address: &str, response: &RemotingCommand) -> Failure {
        let remark = response.remark.clone().unwrap_or_default();
        Failure::Rejected(address.to_owned(), response.code, remark)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.to_string()
    }
}

/// Sends one request to one server. A one-way request succeeds once it is written.
pub(crate) async fn invoke(
    client: &Client,
    address: &str,
    request: RemotingCommand,
    within: Duration,
) -> Result<RemotingCommand, ClientError> {
    match sim::world() {
        Some(world) => Ok(world.invoke(&request).await),
        None if request.is_oneway() => {
            let written = client.invoke_oneway(address, request, within).await;
            written.map(|()| RemotingCommand::success())
        }
        None => client.invoke(address, request, within).await,
    }
}

/// One server, or several of which any can respond. A request to several must be safe to repeat.
#[derive(Clone, Copy)]
pub(crate) struct Servers<'a> {
    pub(crate) client: &'a Client,
    pub(crate) addresses: &'a [String],
    pub(crate) within: Duration,
    /// Whether a response makes it unnecessary to ask the others.
    pub(crate) is_final: fn(&RemotingCommand) -> bool,
}

impl<'a> Servers<'a> {
    /// They are asked until one succeeds.
    pub(crate) fn new(client: &'a Client, addresses: &'a [String], within: Duration) -> Self {
        let is_final = |it: &RemotingCommand| it.code == response::SUCCESS;
        Servers {
            client,
            addresses,
            within,
            is_final,
        }
    }

    pub(crate) fn one(client: &'a Client, address: &'a String, within: Duration) -> Self {
        Servers::new(client, std::slice::from_ref(address), within)
    }

    /// The responses with their servers, in the order of arrival. There is at least one.
    async fn outcomes(
        self,
        request: RemotingCommand,
    ) -> Result<Vec<(&'a str, RemotingCommand)>, Failure> {
        let (client, addresses, within) = (self.client, self.addresses, self.within);
        let outcomes = match addresses.first() {
            Some(first) if addresses.len() == 1 || sim::world().is_some() => {
                vec![(0, invoke(client, first, request, within).await)]
            }
            _ => {
                let asked = client.invoke_any(addresses, &request, within, self.is_final);
                asked.await
            }
        };
        let (mut responses, mut cause) = (Vec::new(), format!("no response from {addresses:?}"));
        for (nth, outcome) in outcomes {
            match outcome {
                Ok(response) => responses.push((&*addresses[nth], response)),
                Err(error) => cause = error.to_string(),
            }
        }
        match responses.is_empty() {
            true => Err(Failure::Unreachable(cause)),
            false => Ok(responses),
        }
    }

    /// The last response, whatever its code.
    pub(crate) async fn ask(self, request: RemotingCommand) -> Result<RemotingCommand, Failure> {
        let mut responses = self.outcomes(request).await?;
        Ok(responses.swap_remove(responses.len() - 1).1)
    }

    /// The successful response with its server; `None` if one has an `absent` code instead.
    pub(crate) async fn find(
        self,
        request: RemotingCommand,
        absent: &[i32],
    ) -> Result<Option<(&'a str, RemotingCommand)>, Failure> {
        let mut outcome = Ok(None);
        let mut is_absent = false;
        for (address, response) in self.outcomes(request).await? {
            if response.code == response::SUCCESS {
                return Ok(Some((address, response)));
            }
            is_absent |= absent.contains(&response.code);
            outcome = Err(Failure::rejected(address, &response));
        }
        if is_absent { Ok(None) } else { outcome }
    }

    /// The successful response.
    pub(crate) async fn call(self, request: RemotingCommand) -> Result<RemotingCommand, Failure> {
        let found = self.find(request, &[]).await?;
        Ok(found.map_or_else(RemotingCommand::success, |it| it.1))
    }

    /// The body of the successful response; `None` if one has an `absent` code instead.
    pub(crate) async fn get_unless<T: DeserializeOwned>(
        self,
        request: RemotingCommand,
        absent: &[i32],
    ) -> Result<Option<T>, Failure> {
        let parse = |(address, response): (&str, RemotingCommand)| {
            from_json(&response.body.to_bytes())
                .map_err(|error| Failure::Unreadable(address.to_owned(), error.to_string()))
        };
        self.find(request, absent).await?.map(parse).transpose()
    }

    /// The body of the successful response to a request without fields.
    pub(crate) async fn get<T: DeserializeOwned + Default>(self, code: i32) -> Result<T, Failure> {
        let body = self.get_unless(RemotingCommand::request(code), &[]).await?;
        Ok(body.unwrap_or_default())
    }

    /// The broker groups that are registered at these nameservers.
    pub(crate) async fn cluster(self) -> Result<ClusterInfo, Failure> {
        self.get(request::GET_BROKER_CLUSTER_INFO).await
    }

    /// What these nameservers say about a topic. It names the broker groups that are absent.
    pub(crate) async fn listing(mut self, topic: &str) -> Option<Listing> {
        self.is_final = Listing::is_final;
        let responses = self.outcomes(Listing::request(topic)).await.ok()?;
        Listing::of(responses.into_iter().map(|it| it.1))
    }
}
