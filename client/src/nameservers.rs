//! Requests to nameservers. Every broker registers at each of them, so one answer is enough. The
//! one that answered last is asked first, so that a dead nameserver delays one request only.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raftmq_proto::address;
use raftmq_proto::body::{self, ClusterInfo, TopicRouteData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{GetRouteInfoRequestHeader, Header};
use raftmq_remoting::{Client, ClientOptions};
use tokio::task::JoinSet;

use crate::error::{Error, Result};
use crate::security::Security;

/// A nameserver on the same network accepts at once or is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Most nameservers in a list; a longer one is refused.
const SERVERS_MAX: usize = 64;

/// The nameservers of one client instance.
#[derive(Clone, Debug)]
pub struct NameServers {
    addresses: Arc<Vec<String>>,
    /// Index of the nameserver that answered last, which is asked first next time.
    good: Arc<AtomicUsize>,
    client: Client,
}

impl NameServers {
    /// Uses the nameservers of `list`, `host:port` each, separated by `;`. The list may be empty; then every request fails.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the list has too many addresses.
    pub fn new(list: &str) -> Result<NameServers> {
        NameServers::new_secure(list, &Security::new())
    }

    /// As [`new`](NameServers::new), with credentials or TLS.
    ///
    /// # Errors
    /// As for [`new`](NameServers::new).
    pub fn new_secure(list: &str, security: &Security) -> Result<NameServers> {
        let addresses: Vec<String> = address::of_list(list).map(str::to_owned).collect();
        if addresses.len() > SERVERS_MAX {
            return Err(Error::Invalid(format!(
                "{} name server addresses, at most {SERVERS_MAX} are supported",
                addresses.len()
            )));
        }
        let client = Client::new(ClientOptions {
            connect_timeout: CONNECT_TIMEOUT,
            ..security.client_options()
        });
        Ok(NameServers {
            addresses: Arc::new(addresses),
            good: Arc::new(AtomicUsize::new(0)),
            client,
        })
    }

    /// Checks that there is a nameserver.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the list is empty.
    pub(crate) fn require_any(&self) -> Result<()> {
        let none = "no name server address: pass -n or set NAMESRV_ADDR, e.g. 127.0.0.1:9876";
        match self.addresses.is_empty() {
            true => Err(Error::Invalid(none.to_owned())),
            false => Ok(()),
        }
    }

    /// The addresses, in the order given.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Asks the nameservers until one answers, whatever its response code.
    ///
    /// # Errors
    /// [`Error::Deadline`] or the last connection error when none answered.
    pub async fn ask(
        &self,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand> {
        self.ask_from(self.good.load(Ordering::Relaxed), request, timeout, |_| {
            true
        })
        .await
    }

    /// As [`ask`](NameServers::ask), beginning at the server with the index `first` (modulo their
    /// number). An answer that is not `conclusive` is returned only if no server gives a conclusive
    /// one; that a topic does not exist then goes before other refusals.
    async fn ask_from(
        &self,
        first: usize,
        request: RemotingCommand,
        timeout: Duration,
        conclusive: fn(&RemotingCommand) -> bool,
    ) -> Result<RemotingCommand> {
        self.require_any()?;
        let (count, mut addresses) = (self.addresses.len(), self.addresses.to_vec());
        addresses.rotate_left(first % count);
        let outcomes = self
            .client
            .invoke_any(&addresses, &request, timeout, conclusive);
        let (mut inconclusive, mut last_error) = (None::<RemotingCommand>, None);
        for (nth, outcome) in outcomes.await {
            let kept = inconclusive.as_ref().map(|kept| kept.code);
            match outcome {
                Ok(reply) if conclusive(&reply) => {
                    self.good
                        .store((first % count + nth) % count, Ordering::Relaxed);
                    return Ok(reply);
                }
                Ok(_) if kept == Some(response::TOPIC_NOT_EXIST) => {}
                Ok(reply) => inconclusive = Some(reply),
                Err(cause) => {
                    let address = addresses[nth].clone();
                    last_error = Some(Error::Connection { address, cause });
                }
            }
        }
        match (inconclusive, last_error) {
            (Some(reply), _) => Ok(reply),
            (None, Some(error)) => Err(error),
            (None, None) => Err(Error::Deadline {
                allowed: timeout,
                last: None,
            }),
        }
    }

    /// Sends the request to every nameserver. Changes of their tables need this: nameservers do not replicate to each other.
    ///
    /// # Errors
    /// The first failure, after all were tried.
    pub async fn tell_all(&self, request: RemotingCommand, timeout: Duration) -> Result<()> {
        self.require_any()?;
        let mut requests = JoinSet::new();
        for (nth, address) in self.addresses.iter().cloned().enumerate() {
            let (client, request) = (self.client.clone(), request.clone());
            requests.spawn(async move {
                let outcome = match client.invoke(&address, request, timeout).await {
                    Ok(reply) => expect_success(&address, reply),
                    Err(cause) => Err(Error::Connection { address, cause }),
                };
                (nth, outcome)
            });
        }
        let mut outcomes = requests.join_all().await;
        outcomes.sort_by_key(|(nth, _)| *nth);
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }

    /// The route of `topic`, `None` when no nameserver knows the topic.
    ///
    /// # Errors
    /// When no nameserver gave a readable answer.
    pub async fn route(&self, topic: &str, timeout: Duration) -> Result<Option<TopicRouteData>> {
        self.route_from(self.good.load(Ordering::Relaxed), topic, timeout)
            .await
    }

    /// As [`route`](NameServers::route), beginning at the server with the index `first`. While a
    /// failover is watched each request begins at another one, as some nameserver may not hear from
    /// the new leader.
    pub(crate) async fn route_from(
        &self,
        first: usize,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<TopicRouteData>> {
        let header = GetRouteInfoRequestHeader {
            topic: topic.to_owned(),
            accept_standard_json_only: Some(true),
        };
        let request =
            RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC).with_header(&header);
        // A nameserver that has just started may refuse, or not know the topic yet, so the others are
        // asked too.
        let reply = self
            .ask_from(first, request, timeout, |reply| {
                reply.code == response::SUCCESS
            })
            .await?;
        if reply.code == response::TOPIC_NOT_EXIST {
            return Ok(None);
        }
        read_body("name server", reply).map(Some)
    }

    /// The clusters, their broker groups and members.
    ///
    /// # Errors
    /// When no nameserver gave a readable answer.
    pub async fn cluster_info(&self, timeout: Duration) -> Result<ClusterInfo> {
        let request = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
        read_body("name server", self.ask(request, timeout).await?)
    }
}

/// Turns an error code into an error.
pub(crate) fn expect_success(address: &str, reply: RemotingCommand) -> Result<()> {
    check(address, reply).map(|_| ())
}

/// The reply, if it reports success.
pub(crate) fn check(address: &str, reply: RemotingCommand) -> Result<RemotingCommand> {
    if reply.code == response::SUCCESS {
        return Ok(reply);
    }
    let remark = reply.remark.unwrap_or_default();
    Err(Error::refused(address, reply.code, remark))
}

/// The header of a reply.
pub(crate) fn read_header<H: Header>(address: &str, reply: &RemotingCommand) -> Result<H> {
    H::decode(&reply.ext_fields).map_err(|error| Error::unreadable(address, error))
}

/// The JSON body of a successful reply.
pub(crate) fn read_body<T: serde::de::DeserializeOwned>(
    address: &str,
    reply: RemotingCommand,
) -> Result<T> {
    let reply = check(address, reply)?;
    body::from_json(&reply.body.into_bytes()).map_err(|error| Error::unreadable(address, error))
}
