//! Authenticates requests, and checks them against the current rules.
//!
//! The member with the client's connection verifies the signature, once. The resulting
//! [`Principal`] stays with the request: the leader checks it again, and so does whatever holds the
//! request or registers its client, each time the rules change.

mod decision;
mod offset_queries;
mod permissions;
mod rejections;

use std::net::IpAddr;
use std::sync::Arc;

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::properties;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::signature::{self, RELAYED_FOR, SECURITY_TOKEN, SIGNATURE, SIGNED_TIME, Secret};
use raftmq_remoting::Session;

use crate::base::access::{Access, Action, Resource, checked_code};
use crate::base::principal::{Identity, Principal};
use crate::base::request::{PendingRequest, Refusal, is_from_front};
use crate::features::security::access::AccessRules;
use decision::{Checks, Policy};
use offset_queries::DeniedQueries;
use rejections::Rejections;

/// The requests that an RPC is translated to. White lists name RPCs by their request message.
const RPCS: [(&str, &[i32]); 8] = {
    use request::*;
    [
        (
            "SendMessage",
            &[SEND_MESSAGE_V2, SEND_BATCH_MESSAGE, RAFT_ENSURE_TOPIC],
        ),
        ("ReceiveMessage", &[POP_MESSAGE, NOTIFICATION]),
        ("AckMessage", &[ACK_MESSAGE]),
        ("ForwardMessageToDeadLetterQueue", &[ACK_MESSAGE]),
        ("ChangeInvisibleDuration", &[CHANGE_MESSAGE_INVISIBLETIME]),
        ("EndTransaction", &[END_TRANSACTION]),
        ("RecallMessage", &[RECALL_MESSAGE]),
        ("Telemetry", &[HEART_BEAT, POLLING_INFO]),
    ]
};

pub(crate) struct Guard {
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) rejections: Rejections,
    cluster: String,
    denied_queries: DeniedQueries,
}

impl Guard {
    pub(crate) fn new(rules: Arc<AccessRules>, cluster: String) -> Self {
        Self {
            rules,
            rejections: Rejections::default(),
            cluster,
            denied_queries: DeniedQueries::default(),
        }
    }

    /// Whether requests are checked, if only for the log.
    pub(crate) fn is_on(&self) -> bool {
        self.rules.cx.config.access.authenticate
    }

    /// Whether requests are rejected.
    pub(crate) fn is_enforcing(&self) -> bool {
        self.is_on() && !self.rules.cx.config.access.audit_only
    }

    /// Finds out who has sent a request, and removes the signature: handlers pass some requests on
    /// to consumers, which could replay it under another request code.
    pub(crate) fn identify(
        &self,
        request: &mut RemotingCommand,
        session: &Session,
        action: Action,
    ) -> Principal {
        let mut identity = Identity::default();
        let name = signature::access_key(request);
        let is_signed = name.is_some();
        if let Some(name) = name.filter(|_| self.is_on()) {
            let rules = self.rules.current();
            let user = rules.user(name);
            // An unknown user costs the same time as a known one.
            let decoy = Secret::default();
            let is_valid = signature::verify(request, user.map_or(&decoy, |it| it.secret()))
                && !signature::has_repeated_field(request)
                && is_signed_for(request, action);
            identity.key_id = user.filter(|_| is_valid).map(|it| it.key_id());
            identity.name = Some(match user {
                Some(user) => Arc::clone(user.name()),
                None => rejections::shown(name).into(),
            });
        }
        if is_signed {
            request.ext_fields.remove(SIGNATURE);
            request.ext_fields.remove(SECURITY_TOKEN);
        }
        if self.is_on() {
            identity.source = source(request, session);
            if is_from_front(request) {
                name_source(request, session, identity.source);
            }
        }
        Principal::Client(identity)
    }

    /// Whether a request cannot be decided now, as this member may have missed a revocation. A
    /// forwarded request has passed this at its client's member. Routes are public at the
    /// nameservers, and gRPC clients need them to leave a partitioned member.
    pub(crate) fn lacks_fresh_rules(&self, pending: &PendingRequest, access: Access) -> bool {
        self.is_outdated() && !pending.is_forwarded() && access.action != Action::Route
    }

    /// Whether rules are enforced, and may lack a revocation.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_enforcing() && !self.rules.is_fresh()
    }

    /// The check of every request.
    pub(crate) fn check(&self, pending: &PendingRequest, access: Access) -> Result<(), Refusal> {
        if !self.is_on() {
            return Ok(());
        }
        let request = &pending.request;
        let client = (pending.client(), pending.session().map(Session::id));
        let resources = || (access.resources)(request);
        let checked = match self.lacks_fresh_rules(pending, access) {
            true => Err(self.rules.outdated()),
            false => self.enforce(&pending.principal, request, access.action, resources),
        };
        checked.inspect_err(|refusal| self.denied_queries.note(request.code, client, refusal))?;
        self.denied_queries.check(request.code, client)
    }

    /// Checks a request for the topic of a stored message that it refers to.
    pub(crate) fn check_record(
        &self,
        pending: &PendingRequest,
        action: Action,
        record: &RecordRef<'_>,
    ) -> Result<(), Refusal> {
        let real = record.property(properties::REAL_TOPIC);
        let real = real.filter(|_| decision::is_mixed(record.topic()));
        let topic = real.unwrap_or_else(|| record.topic());
        let resources = || vec![Resource::Topic(topic.into())];
        self.enforce(&pending.principal, &pending.request, action, resources)
    }

    /// Checks a request again that has been held.
    pub(crate) fn recheck(&self, pending: &PendingRequest) -> Result<(), Refusal> {
        match pending.access {
            Some(access) if self.is_enforcing() => self.check(pending, access),
            _ => Ok(()),
        }
    }

    /// Completes when a request that is being held is no longer allowed.
    pub(crate) fn revoked(
        &self,
        pending: &PendingRequest,
    ) -> impl Future<Output = Refusal> + use<'_> {
        let access = pending.access.filter(|_| self.is_enforcing());
        let held =
            access.map(|it| Box::new((it, pending.principal.clone(), pending.request.clone())));
        async move {
            if let Some(held) = held {
                let (access, principal, request) = &*held;
                let mut changes = self.rules.changes();
                // The rules may have changed since the request was checked.
                changes.mark_changed();
                while changes.changed().await.is_ok() {
                    let resources = || (access.resources)(request);
                    if let Err(refusal) = self.enforce(principal, request, access.action, resources)
                    {
                        return refusal;
                    }
                }
            }
            std::future::pending().await
        }
    }

    /// Whether a client that has registered with a heartbeat may still do something.
    pub(crate) fn allows(&self, principal: &Principal, action: Action, on: Resource<'_>) -> bool {
        self.permits(principal, request::HEART_BEAT, action, on)
    }

    /// Whether a request of this code would be allowed. Nothing is logged.
    pub(crate) fn permits(
        &self,
        principal: &Principal,
        code: i32,
        action: Action,
        on: Resource<'_>,
    ) -> bool {
        let Principal::Client(client) = principal else {
            return true;
        };
        let checks = self.checks(&RemotingCommand::request(code));
        let (rules, cluster) = (&self.rules.current(), &self.cluster);
        let policy = Policy { rules, cluster };
        !self.is_enforcing() || policy.decide(client, checks, action, || vec![on]).is_ok()
    }

    /// Checks one action of a request, and logs a rejection.
    pub(crate) fn enforce<'r>(
        &self,
        principal: &Principal,
        request: &RemotingCommand,
        action: Action,
        resources: impl FnOnce() -> Vec<Resource<'r>>,
    ) -> Result<(), Refusal> {
        let Principal::Client(client) = principal else {
            return Ok(());
        };
        let (rules, cluster) = (&self.rules.current(), &self.cluster);
        let policy = Policy { rules, cluster };
        let Err(denial) = policy.decide(client, self.checks(request), action, resources) else {
            return Ok(());
        };
        // A user that anyone could create in audit mode would outlast it.
        let is_enforced = self.is_enforcing() || action == Action::Grant;
        let (code, is_v1) = (request.code, self.rules.cx.config.access.is_v1_only);
        self.rejections.record(&denial, client, code, is_enforced);
        match is_enforced {
            true => Err(rejections::refusal(&denial, client, code, is_v1)),
            false => Ok(()),
        }
    }

    fn checks(&self, request: &RemotingCommand) -> Checks {
        let config = &self.rules.cx.config.access;
        let lists = |codes: &[i32], rpcs: &[String]| {
            codes.contains(&checked_code(request).unwrap_or(request.code))
                || rpcs.iter().any(|rpc| is_part_of(request, rpc))
        };
        Checks {
            authenticate: !lists(&config.unauthenticated, &config.unauthenticated_rpcs),
            authorize: config.authorize && !lists(&config.unauthorized, &config.unauthorized_rpcs),
        }
    }
}

/// The gRPC listener of another process relays requests from its own address, which a white list
/// may well contain. So their source is unknown, unless that process is trusted to name it.
fn source(request: &RemotingCommand, session: &Session) -> Option<IpAddr> {
    if session.connection().is_none() || !is_from_front(request) {
        return Some(session.source().ip());
    }
    let named = request.ext_fields.get(RELAYED_FOR);
    named.filter(|_| session.is_trusted_proxy())?.parse().ok()
}

/// Traces show [`RELAYED_FOR`], or else the session's peer. A client can claim both, the second
/// with a PROXY header, so the field gets the address that is known.
fn name_source(request: &mut RemotingCommand, session: &Session, source: Option<IpAddr>) {
    let known = source.unwrap_or_else(|| session.source().ip());
    request.ext_fields.remove(RELAYED_FOR);
    if known != session.peer().ip() {
        request.ext_fields.insert_display(RELAYED_FOR, known);
    }
}

/// A gRPC client's signature covers no request, so it is good only for what the gRPC API can do.
/// The signed string has to be a time, or a remoting signature would pass for one.
fn is_signed_for(request: &RemotingCommand, action: Action) -> bool {
    use Action::{Pub, Receive, Register, Route, Sub};
    let is_part = |byte: u8| byte.is_ascii_digit() || b"TZ+-:. ".contains(&byte);
    request.ext_fields.get(SIGNED_TIME).is_none_or(|time| {
        time.bytes().all(is_part) && matches!(action, Pub | Receive | Register | Route | Sub)
    })
}

/// `message` is the full name of an RPC's request message.
fn is_part_of(request: &RemotingCommand, message: &str) -> bool {
    let name = message.rsplit('.').next().unwrap_or_default();
    let rpc = name.trim_end_matches("Request").trim_end_matches("Command");
    let has = |(name, codes): &(&str, &[i32])| *name == rpc && codes.contains(&request.code);
    match request.code {
        // A client can claim any name here, as this request has no effect.
        request::RAFT_CHECK_ACCESS => request.ext_fields.get("rpc") == Some(rpc),
        _ => is_from_front(request) && RPCS.iter().any(has),
    }
}
