//! Follows the source's master, keeps its brokers from serving clients after the cut, and passes
//! its transaction checks to the producers.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use raftmq_link::adoption::{Issue, Stage, is_master};
use raftmq_proto::adoption::ADOPTERS;
use raftmq_proto::body::{HeartbeatData, ProducerData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::properties::{PGROUP, REAL_TOPIC};
use raftmq_proto::message::record::RecordRef;
use raftmq_remoting::{Client, Handler, Responder, log_limited};
use tokio::time::sleep;

use super::Term;
use super::source::{Broker, RESPONSE_WITHIN};
use crate::features::cluster::servers::Failure;
use crate::features::messaging::transactions::Transactions;

const PERIOD: Duration = Duration::from_secs(1);
/// Most addresses in a nameserver's entry for the adoption.
const MEMBERS_MAX: usize = 9;

/// Whether consumers can read at the source, which decides where the overlaps end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Seal {
    /// An old broker may serve consumers.
    Open,
    /// All of them were seen to serve none.
    Closed,
    /// A round has begun since, which will find all that a consumer can have read.
    Measuring,
    Measured,
}

/// Receives the source's requests.
struct Checks(Weak<Transactions>);

impl Handler for Checks {
    fn handle(&self, check: RemotingCommand, _: Responder) {
        let body = check.body.to_bytes();
        if check.code == request::CHECK_TRANSACTION_STATE
            && let Some(transactions) = self.0.upgrade()
            && let Ok(half) = RecordRef::parse(&body)
        {
            // The topic decides which producers may see the message, and RocketMQ 4 omits it.
            let check = check.with_field(
                "topic",
                half.property(REAL_TOPIC).unwrap_or_else(|| half.topic()),
            );
            transactions.ask_here(half.property(PGROUP).unwrap_or_default(), &check);
        }
    }
}

impl Term {
    pub(super) async fn watch(&self) {
        let checks = Arc::new(Checks(Arc::downgrade(&self.adoption.transactions)));
        let client = Client::new(self.adoption.cx.config.client_options()).with_handler(checks);
        while self.adoption.cx.lifecycle.adoption().is_some() {
            let row = self.adoption.row();
            if row.stage.copies() || row.was_routed {
                self.visit_all().await;
                self.represent_producers(&client).await;
            }
            sleep(PERIOD).await;
        }
    }

    /// Keeps this leader in the nameservers' list of adoptions, by which tools find the group. The
    /// log is the record, so a nameserver that has lost its disk learns of the adoption again.
    pub(super) async fn announce(&self) {
        let cx = &self.adoption.cx;
        while cx.lifecycle.adoption().is_some() {
            let nameservers = cx.nameservers().chunks(1);
            for failure in join_all(nameservers.map(|it| self.announce_at(it))).await {
                if let Err(cause) = failure {
                    log_limited!(warn, %cause, "cannot record the adoption at a nameserver");
                }
            }
            sleep(PERIOD * 5).await;
        }
    }

    async fn announce_at(&self, address: &[String]) -> Result<(), Failure> {
        let cx = &self.adoption.cx;
        let nameserver = cx.servers(address, RESPONSE_WITHIN);
        let entry = |code| {
            let request = RemotingCommand::request(code).with_field("namespace", ADOPTERS);
            request.with_field("key", &cx.names.broker)
        };
        let found = nameserver.find(entry(request::GET_KV_CONFIG), &[response::QUERY_NOT_FOUND]);
        let found = found.await?.map(|it| it.1.ext_fields).unwrap_or_default();
        let (known, own) = (found.get("value"), cx.addresses.reachable().to_string());
        let mut members = Vec::from_iter(known.iter().flat_map(|it| it.split(';')));
        // The row is read last, because the command deletes the entry after the last stage.
        let row = self.adoption.row();
        let is_due = row.stage.copies() && row.history == self.adoption.history(&self.leadership);
        if is_due && !members.contains(&&*own) {
            members.insert(0, &own);
            members.truncate(MEMBERS_MAX);
            let put = entry(request::PUT_KV_CONFIG).with_field("value", members.join(";"));
            nameserver.call(put).await?;
        }
        Ok(())
    }

    /// The nameservers hide the source, so its brokers are asked for their roles.
    pub(super) async fn visit_all(&self) {
        let (row, known) = (self.adoption.row(), self.master.borrow().clone());
        if row.history != self.adoption.history(&self.leadership) {
            // A copy for a rehearsal must not send to the source, or end its transactions.
            let text = "this group was restored, copied or taken over; unless it is only a copy, \
                        repeat adoptBroker --to";
            *self.unsettled.lock() = Some(vec![Issue::new("", text)]);
            self.master.send_replace(None);
            return;
        }
        let sealed = AtomicUsize::new(0);
        let visits = Vec::from_iter(
            row.sources
                .iter()
                .map(|it| self.visit(it, row.stage, &sealed)),
        );
        let (mut masters, mut silent, mut unsettled) = (Vec::new(), None, Vec::new());
        for (address, (role, problem)) in row.sources.iter().zip(join_all(visits).await) {
            match role {
                Some(true) => masters.push(address.clone()),
                None if known.as_ref() == Some(address) => silent.clone_from(&known),
                _ => {}
            }
            let issue = |why| Issue::new(format!("Broker:{address}"), format!("{address}: {why}"));
            unsettled.extend(problem.map(issue));
        }
        if !row.stage.is_before_cut() && sealed.into_inner() == row.sources.len() {
            self.shift_seal(Seal::Open, Seal::Closed);
        }
        if masters.len() > 1 {
            unsettled.push(Issue::new(
                "",
                format!("{masters:?} all claim to be the master"),
            ));
        }
        // A master that is only slow stays, until another broker claims its role.
        let master = masters.pop().or(silent).filter(|_| masters.is_empty());
        if master != known {
            self.master.send_replace(master);
        }
        if row.stage == self.adoption.row().stage {
            *self.unsettled.lock() = Some(unsettled);
        }
    }

    pub(super) fn shift_seal(&self, from: Seal, to: Seal) {
        let mut seal = self.seal.lock();
        if *seal == from {
            *seal = to;
        }
    }

    /// Whether a broker is the master, if it responds, and what is wrong with it. Counts it in
    /// `sealed` if it serves no consumers.
    async fn visit(
        &self,
        address: &String,
        stage: Stage,
        sealed: &AtomicUsize,
    ) -> (Option<bool>, Option<String>) {
        let broker = Broker::new(&self.adoption.requests, address);
        let settings = match broker.settings().await {
            Ok(settings) => settings,
            Err(why) => {
                return (
                    None,
                    Some(format!("this old broker cannot be checked: {why}")),
                );
            }
        };
        let leads = match is_master(&settings, &self.adoption.cx.names.broker) {
            Ok(leads) => leads,
            Err(why) => return (Some(false), Some(why)),
        };
        if stage.is_before_cut() {
            return (Some(leads), None);
        }
        let sealing = async {
            broker.reject_sends(&settings).await?;
            let groups = broker.served().await?;
            if groups.is_empty() {
                sealed.fetch_add(1, Relaxed);
            } else {
                *self.seal.lock() = Seal::Open;
            }
            // A slave copies the consumer groups from its master.
            match leads {
                true => broker.reject_consumers(groups).await,
                false => Ok(()),
            }
        };
        (Some(leads), sealing.await.err())
    }

    /// Joins the producer groups of this member's clients, as the source asks only connected ones.
    async fn represent_producers(&self, client: &Client) {
        let producer_data_set = {
            let registry = self.adoption.transactions.clients.registry();
            let groups = registry.producer_groups();
            Vec::from_iter(groups.map(|it| ProducerData {
                group_name: it.0.to_owned(),
            }))
        };
        let master = self.master.borrow().clone();
        let Some(address) = master.as_ref().filter(|_| !producer_data_set.is_empty()) else {
            return;
        };
        let heartbeat = HeartbeatData {
            client_id: raftmq_link::adoption::CLIENT_ID.to_owned(),
            producer_data_set,
            ..HeartbeatData::default()
        };
        let request = RemotingCommand::request(request::HEART_BEAT).with_body(heartbeat.to_json());
        if let Err(cause) = Broker::new(client, address).call(request).await {
            log_limited!(warn, %cause, "the adopted broker cannot check its transactions");
        }
    }
}
