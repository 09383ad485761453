//! Access control and TLS. Reads of routes are open; with `namesrvAclFile`, every other request
//! needs an admin account of that file.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use raftmq_access::{Local, POLL_PERIOD, Rules, User, Watcher};
use raftmq_proto::body::SecurityStatus;
use raftmq_proto::code::request as code;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::{self, SIGNED_TIME, Secret};
use raftmq_remoting::{Proxies, log_limited};
use raftmq_tls::Acceptor;
use tracing::{info, warn};

use crate::config::Config;
use crate::server::StartError;

/// What clients and tools read. Their signatures are for brokers, and are ignored here.
/// `QUERY_DATA_VERSION` is not a read: it counts as a heartbeat, and binds the broker to the
/// sender's connection.
const OPEN: [i32; 12] = [
    code::GET_ROUTEINFO_BY_TOPIC,
    code::GET_BROKER_CLUSTER_INFO,
    code::GET_BROKER_MEMBER_GROUP,
    code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    code::GET_TOPICS_BY_CLUSTER,
    code::GET_SYSTEM_TOPIC_LIST_FROM_NS,
    code::GET_UNIT_TOPIC_LIST,
    code::GET_HAS_UNIT_SUB_TOPIC_LIST,
    code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
    code::GET_KV_CONFIG,
    code::RAFT_ADOPTION_STATUS,
    code::GET_KVLIST_BY_NAMESPACE,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Denial {
    Anonymous,
    /// With the cause, which only the log has.
    Signature(&'static str),
    NotAdmin,
}

/// The values of the metric's label `reason`.
const REASONS: [&str; 3] = ["anonymous", "signature", "permission"];

/// The outcome of a check.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The account that the request comes from, if that is established.
    pub(crate) user: Option<Arc<str>>,
    /// The remark, if the request is rejected.
    pub(crate) rejection: Option<String>,
}

pub(crate) struct Security {
    pub(crate) acceptor: Acceptor,
    pub(crate) proxies: Proxies,
    tls_warnings: Vec<String>,
    /// Present if requests are checked.
    watcher: Option<Mutex<Watcher>>,
    rules: RwLock<Arc<Rules>>,
    audit_only: bool,
    rejections: Mutex<BTreeMap<&'static str, u64>>,
}

impl Security {
    /// Loads the ACL file and the certificates.
    pub(crate) fn new(config: &Config) -> Result<Security, StartError> {
        let settings = config.settings();
        let invalid = |key, why: String| StartError::Setting { key, why };
        let audit_only = settings.access_audit_only.to_ascii_lowercase().parse();
        let audit_only = audit_only.map_err(|_not_a_flag| {
            let why = format!("'{}' is not true or false", settings.access_audit_only);
            invalid("accessAuditOnly", why)
        })?;
        let proxies = settings.trusted_proxies.parse::<Proxies>();
        let proxies = proxies.map_err(|error| invalid("trustedProxies", error.to_string()))?;
        let watcher = match settings.acl_file.as_str() {
            "" => None,
            path => Some(load(path).map_err(|why| invalid("namesrvAclFile", why))?),
        };
        let tls = raftmq_tls::Settings::read(&raftmq_tls::java_properties(), config.tls())?;
        let rules = Rules::new(Local {
            files: (watcher.as_ref().map(Watcher::files).cloned()).unwrap_or_default(),
            accounts: true,
            ..Local::default()
        });
        let security = Security {
            acceptor: tls.acceptor()?,
            proxies,
            tls_warnings: tls.warnings().to_vec(),
            watcher: watcher.map(Mutex::new),
            rules: RwLock::new(Arc::new(rules)),
            audit_only,
            rejections: Mutex::new(REASONS.map(|reason| (reason, 0)).into()),
        };
        for warning in security.warnings() {
            warn!("{warning}");
        }
        Ok(security)
    }

    /// Checks a request before anything else looks at it.
    pub(crate) fn check(&self, request: &RemotingCommand, source: IpAddr) -> Verdict {
        if self.watcher.is_none() || OPEN.contains(&request.code) {
            return Verdict::default();
        }
        let rules = Arc::clone(&self.rules.read());
        let account = authenticate(&rules, request, source);
        let user = account.ok().map(|account| Arc::clone(account.name()));
        let denial = match account {
            _ if rules.is_white_listed(source) => None,
            Ok(account) if account.is_super() || account.is_white_listed(source) => None,
            Ok(_) if request.code == code::RAFT_SECURITY_STATUS => None,
            Ok(_) => Some(Denial::NotAdmin),
            Err(denial) => Some(denial),
        };
        let remark = denial.map(|denial| self.record(denial, request, source));
        let rejection = remark.filter(|_| !self.audit_only);
        Verdict { user, rejection }
    }

    /// Counts and logs a denial, and returns the remark for the sender.
    fn record(&self, denial: Denial, request: &RemotingCommand, source: IpAddr) -> String {
        let user = format!(
            "{:.128}",
            signature::access_key(request).unwrap_or_default()
        );
        let (reason, cause, remark) = match denial {
            Denial::Anonymous => (
                REASONS[0],
                "no credentials",
                "No accessKey is configured: this nameserver requires a signature".to_owned(),
            ),
            Denial::Signature(cause) => (
                REASONS[1],
                cause,
                format!(
                    "Check signature failed for accessKey={user}: the key or the secret is wrong"
                ),
            ),
            Denial::NotAdmin => (
                REASONS[2],
                "not an admin",
                format!(
                    "Need admin permission for request code={}, but accessKey={user} is not",
                    request.code
                ),
            ),
        };
        *self.rejections.lock().entry(reason).or_default() += 1;
        let outcome = if self.audit_only {
            "would be denied"
        } else {
            "denied"
        };
        let request = code::name(request.code);
        log_limited!(warn, user, %source, request, cause, "access {outcome}");
        remark
    }

    /// Requests that were rejected, or would have been without audit mode, by reason.
    pub(crate) fn rejections(&self) -> BTreeMap<&'static str, u64> {
        self.rejections.lock().clone()
    }

    /// The response to `RAFT_SECURITY_STATUS` (41008).
    pub(crate) fn status(&self) -> SecurityStatus {
        let (access, would_reject) = match (&self.watcher, self.audit_only) {
            (None, _) => ("off", 0),
            (Some(_), true) => ("audit", self.rejections().into_values().sum()),
            (Some(_), false) => ("enforce", 0),
        };
        let files_digest = self.rules.read().files_digest();
        SecurityStatus {
            access: access.to_owned(),
            certificates: self.acceptor.certificates(),
            files_digest,
            plain_connections: self.acceptor.plain_connections(),
            tls_mode: self.acceptor.mode().to_string(),
            warnings: [self.warnings(), self.acceptor.warnings()].concat(),
            would_reject,
            ..SecurityStatus::default()
        }
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = match (&self.watcher, self.audit_only) {
            (Some(_), _) => self.rules.read().warnings(),
            (None, true) => vec!["accessAuditOnly has no effect without namesrvAclFile".to_owned()],
            (None, false) => Vec::new(),
        };
        warnings.extend_from_slice(&self.tls_warnings);
        warnings
    }

    /// Reloads the ACL file whenever it changes.
    pub(crate) async fn follow(self: Arc<Self>) {
        while self.watcher.is_some() {
            tokio::time::sleep(POLL_PERIOD).await;
            let this = Arc::clone(&self);
            drop(tokio::task::spawn_blocking(move || this.poll()).await);
        }
    }

    fn poll(&self) {
        let Some(mut watcher) = self.watcher.as_ref().map(Mutex::lock) else {
            return;
        };
        if watcher.poll() {
            let known = self.warnings();
            let rules = self.rules.read().with_files(Arc::clone(watcher.files()));
            info!(digest = rules.files_digest(), "ACL file changed");
            *self.rules.write() = Arc::new(rules);
            for warning in self.warnings().iter().filter(|it| !known.contains(it)) {
                warn!("{warning}");
            }
        }
    }
}

fn load(path: &str) -> Result<Watcher, String> {
    let watcher = Watcher::load(None, path.into()).map_err(|error| error.to_string())?;
    match watcher.has_content() {
        true => Ok(watcher),
        false => Err(format!("{path} is missing or empty")),
    }
}

fn authenticate<'a>(
    rules: &'a Rules,
    request: &RemotingCommand,
    source: IpAddr,
) -> Result<&'a Arc<User>, Denial> {
    let account = rules.user(signature::access_key(request).ok_or(Denial::Anonymous)?);
    // An unknown key takes as long as a wrong signature.
    let decoy = Secret::default();
    let is_valid = signature::verify(request, account.map_or(&decoy, |it| it.secret()));
    let cause = match account {
        None => "unknown accessKey",
        Some(_) if signature::has_repeated_field(request) => "a field occurs twice",
        // Such a signature covers no part of the request.
        Some(_) if request.ext_fields.get(SIGNED_TIME).is_some() => "a gRPC signature",
        Some(account) if is_valid || account.is_white_listed(source) => return Ok(account),
        Some(_) => "wrong signature",
    };
    Err(Denial::Signature(cause))
}
