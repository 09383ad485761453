//! Answers requests: the only place that matches on the request code. RocketMQ: `DefaultRequestProcessor` and
//! `ClientRequestProcessor`.

mod admin;
mod broker;
mod owner;
mod topic;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use raftmq_proto::code::{request as code, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::RegisterBrokerResponseHeader;
use raftmq_remoting::{Connection, Handler, Responder, audit};
use tokio::sync::Semaphore;
use tracing::{debug, info};

use crate::config::{Config, Settings};
use crate::known_groups::KnownGroups;
use crate::kv_config::KvConfig;
use crate::route_table::{Expired, Limits, RouteTable};
use crate::security::{Security, Verdict};
use admin::Admin;

/// Most config changes that wait for the disk. Each occupies a thread.
const WRITES_MAX: usize = 128;

/// The KV namespace that every leader updates as often as it registers. That is not logged.
const LOG_PROGRESS: &str = raftmq_proto::adoption::LOG_PROGRESS;

/// The route table, the configurations and the connections, on which all requests work.
pub(crate) struct Processor {
    pub(crate) security: Arc<Security>,
    pub(crate) known_groups: Arc<KnownGroups>,
    /// Number of requests by the name of their code. Unknown codes share a name, so that clients
    /// cannot make the map grow.
    pub(crate) requests: Mutex<BTreeMap<&'static str, u64>>,
    table: Arc<RwLock<RouteTable>>,
    admin: Arc<Admin>,
    /// Open connections by number, so that those of expired brokers can be closed.
    connections: Mutex<HashMap<u64, Connection>>,
    /// The masters of adopted RocketMQ brokers, by broker name.
    hidden_masters: Mutex<HashMap<String, RegisterBrokerResponseHeader>>,
    writes: Arc<Semaphore>,
    started: Instant,
    alternate_port: u64,
}

/// An answer other than success.
#[derive(Debug)]
struct Failure {
    code: i32,
    remark: String,
}

type Answer = Result<RemotingCommand, Failure>;

impl Failure {
    fn new(code: i32, remark: impl Into<String>) -> Self {
        Self {
            code,
            remark: remark.into(),
        }
    }

    /// What RocketMQ answers when something goes wrong.
    fn system_error(error: impl std::fmt::Display) -> Self {
        Self::new(response::SYSTEM_ERROR, error.to_string())
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::system_error(error)
    }
}

impl Processor {
    pub(crate) fn new(config: Config, kv: KvConfig, security: Arc<Security>) -> Self {
        let kv = Arc::new(kv);
        Self {
            security,
            alternate_port: config.settings().alternate_port,
            known_groups: Arc::new(KnownGroups::new(Arc::clone(&kv))),
            table: Arc::new(RwLock::new(RouteTable::new(Limits::default()))),
            admin: Arc::new(Admin::new(config, kv)),
            requests: Mutex::default(),
            connections: Mutex::default(),
            hidden_masters: Mutex::default(),
            writes: Arc::new(Semaphore::new(WRITES_MAX)),
            started: Instant::now(),
        }
    }

    pub(crate) fn setting<T>(&self, of: impl FnOnce(&Settings) -> T) -> T {
        self.admin.setting(of)
    }

    /// Reads the routes.
    pub(crate) fn read_routes<T>(&self, read: impl FnOnce(&RouteTable) -> T) -> T {
        read(&self.table.read())
    }

    /// Connections that are open.
    pub(crate) fn connection_count(&self) -> usize {
        self.connections.lock().len()
    }

    /// Removes brokers that fell silent and closes their connections.
    pub(crate) fn expire(&self) -> Vec<Expired> {
        let known = self.known_groups.all();
        self.table.write().prune_departed(&known, self.now_ms());
        let expired = self.table.write().expire(self.now_ms());
        for broker in &expired {
            let connection = self.connections.lock().get(&broker.connection).cloned();
            if let Some(connection) = connection {
                connection.close();
            }
        }
        expired
    }

    /// Time of the route table: monotonic, so that a jump of the clock neither removes brokers nor keeps them.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn answer(&self, request: &RemotingCommand, connection: &Connection) -> Answer {
        let is_alternate = u64::from(connection.local().port()) == self.alternate_port;
        match request.code {
            code::GET_ROUTEINFO_BY_TOPIC => self.route(request, is_alternate),
            code::REGISTER_BROKER => self.register_broker(request, connection),
            code::UNREGISTER_BROKER => self.unregister_broker(request, connection),
            code::BROKER_HEARTBEAT => self.heartbeat(request, connection),
            code::QUERY_DATA_VERSION => self.query_data_version(request, connection),
            code::GET_BROKER_CLUSTER_INFO => Ok(self.cluster_info(is_alternate)),
            code::GET_BROKER_MEMBER_GROUP => self.member_group(request, is_alternate),
            code::WIPE_WRITE_PERM_OF_BROKER => self.wipe_write_perm(request),
            code::ADD_WRITE_PERM_OF_BROKER => self.add_write_perm(request),
            code::REGISTER_TOPIC_IN_NAMESRV => self.register_topic(request),
            code::DELETE_TOPIC_IN_NAMESRV => self.delete_topic(request),
            code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => self.all_topics(),
            code::GET_TOPICS_BY_CLUSTER => self.topics_by_cluster(request),
            code::GET_SYSTEM_TOPIC_LIST_FROM_NS => Ok(self.system_topics(is_alternate)),
            code::GET_UNIT_TOPIC_LIST => self.unit_topics(RouteTable::unit_topics),
            code::GET_HAS_UNIT_SUB_TOPIC_LIST => self.unit_topics(RouteTable::unit_sub_topics),
            code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => {
                self.unit_topics(RouteTable::unit_sub_topics_without_unit)
            }
            code::GET_KV_CONFIG => self.admin.kv_value(request),
            code::GET_KVLIST_BY_NAMESPACE => self.admin.kv_namespace(request),
            code::GET_NAMESRV_CONFIG => Ok(self.admin.config_lines()),
            code::RAFT_ADOPTION_STATUS => Ok(RemotingCommand::success()),
            code::RAFT_SECURITY_STATUS => {
                Ok(RemotingCommand::success().with_body(self.security.status().to_json()))
            }
            other => Err(Failure::new(
                response::REQUEST_CODE_NOT_SUPPORTED,
                format!(" request type {other} not supported"),
            )),
        }
    }
}

impl Handler for Processor {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let name = code::name(request.code).unwrap_or("OTHER");
        *self.requests.lock().entry(name).or_default() += 1;
        let peer = responder.connection().peer();
        debug!(%peer, code = request.code, opaque = request.opaque, "request");
        let source = responder.connection().source().ip();
        let Verdict { user, rejection } = self.security.check(&request, source);
        if let Some(remark) = rejection {
            let denied = Failure::new(response::NO_PERMISSION, remark);
            return reply(responder, user.as_deref(), &request, Err(denied));
        }
        let forgotten = match self.group_to_forget(&request) {
            Ok(name) => name,
            Err(failure) => return reply(responder, user.as_deref(), &request, Err(failure)),
        };
        // These requests wait for the disk. The task that reads from the connection must not.
        let change: Option<fn(&Admin, &RemotingCommand) -> Answer> = match request.code {
            code::PUT_KV_CONFIG => Some(Admin::put_kv),
            code::DELETE_KV_CONFIG => Some(Admin::delete_kv),
            code::UPDATE_NAMESRV_CONFIG => Some(Admin::update_config),
            _ => None,
        };
        let Some(change) = change else {
            let answer = self.answer(&request, responder.connection());
            return reply(responder, user.as_deref(), &request, answer);
        };
        let Ok(permit) = Arc::clone(&self.writes).try_acquire_owned() else {
            let text = format!("{WRITES_MAX} configuration changes are pending, try again");
            let busy = Failure::new(response::SYSTEM_BUSY, text);
            return reply(responder, user.as_deref(), &request, Err(busy));
        };
        let admin = Arc::clone(&self.admin);
        let (table, known) = (Arc::clone(&self.table), Arc::clone(&self.known_groups));
        tokio::task::spawn_blocking(move || {
            let answer = change(&admin, &request);
            // A member may have registered while its group was being forgotten.
            if let Some(name) = forgotten
                && let Some(cluster) = table.read().cluster_of(&name)
            {
                known.note(&name, cluster);
            }
            drop(permit);
            reply(responder, user.as_deref(), &request, answer);
        });
    }

    fn opened(&self, connection: &Connection) {
        self.connections
            .lock()
            .insert(connection.id(), connection.clone());
    }

    fn closed(&self, connection: &Connection) {
        self.connections.lock().remove(&connection.id());
        for broker in self.table.write().connection_closed(connection.id()) {
            let peer = connection.peer();
            info!(address = broker.address, cluster = broker.cluster, %peer, "broker disconnected");
        }
    }
}

fn reply(responder: Responder, user: Option<&str>, request: &RemotingCommand, answer: Answer) {
    let answer =
        answer.unwrap_or_else(|failure| RemotingCommand::failure(failure.code, failure.remark));
    let is_change = matches!(
        request.code,
        code::PUT_KV_CONFIG
            | code::DELETE_KV_CONFIG
            | code::WIPE_WRITE_PERM_OF_BROKER
            | code::ADD_WRITE_PERM_OF_BROKER
            | code::DELETE_TOPIC_IN_NAMESRV
            | code::REGISTER_TOPIC_IN_NAMESRV
            | code::UPDATE_NAMESRV_CONFIG
    );
    let is_routine = request.code == code::PUT_KV_CONFIG
        && answer.code == response::SUCCESS
        && request.ext_fields.get("namespace") == Some(LOG_PROGRESS);
    if is_change && !is_routine {
        audit(
            responder.connection().source(),
            user,
            request,
            None,
            &answer,
        );
    }
    responder.reply(answer);
}
