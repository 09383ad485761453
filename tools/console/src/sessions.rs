//! Logins. The brokers verify the password; the console keeps it in memory to sign requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use parking_lot::Mutex;
use raftmq_client::{Admin, Security};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Credentials;
use tokio::time::timeout;

use crate::Options;
use crate::brokers::{BrokerGroup, Brokers, TIMEOUT};
use crate::http::{Failure, Result};
use crate::monitor::Monitor;

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Each user has its own connections and its own history. Beyond this, the user who has been idle
/// for the longest is logged out: a rejected login would let others lock out the super user.
const USERS_MAX: usize = 64;
/// Beyond this, a user's oldest session ends.
const SESSIONS_PER_USER_MAX: usize = 32;
/// Logins run one at a time, so this limits password guesses.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// Once a broker group has rejected a login, the others have this long to accept it. A silent one
/// would otherwise hold up the next logins after every typo.
const OTHERS_WITHIN: Duration = Duration::from_secs(2);

/// The cluster as one user sees it.
pub(crate) struct Account {
    credentials: Option<Credentials>,
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) monitor: Monitor,
}

impl Account {
    fn new(options: &Options, credentials: Option<Credentials>) -> Result<Account> {
        let mut security: Security = options.security.clone();
        if let Some(it) = &credentials {
            security = security.with_credentials(&it.access_key, it.secret.expose());
        }
        let admin = Admin::start_secure(&options.name_servers, &security)?;
        let brokers = Arc::new(Brokers::new(admin));
        Ok(Account {
            credentials,
            monitor: Monitor::new(Arc::clone(&brokers)),
            brokers,
        })
    }

    pub(crate) fn user(&self) -> Option<&str> {
        self.credentials.as_ref().map(|it| it.access_key.as_str())
    }

    /// Succeeds for valid credentials, whatever their permissions. Returns whether the member that
    /// accepted them rejects those of `wrong`.
    async fn authenticate(&self, wrong: &Account, group: &BrokerGroup) -> Result<bool> {
        let request = RemotingCommand::request(request::RAFT_CHECK_ACCESS);
        let (address, _) = self.brokers.call_any(group, &request).await?;
        let outcome = wrong.brokers.admin.invoke(address, request, TIMEOUT).await;
        Ok(outcome.is_err_and(|it| it.is_access_denied()))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let admin = self.brokers.admin.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { admin.shutdown().await });
        }
    }
}

struct Session {
    account: Arc<Account>,
    began: Instant,
    used: Instant,
}

pub(crate) struct Sessions {
    pub(crate) anonymous: Arc<Account>,
    by_token: Mutex<HashMap<String, Session>>,
    logging_in: tokio::sync::Mutex<()>,
}

impl Sessions {
    pub(crate) fn new(options: &Options) -> Result<Sessions> {
        Ok(Sessions {
            anonymous: Arc::new(Account::new(options, None)?),
            by_token: Mutex::default(),
            logging_in: tokio::sync::Mutex::default(),
        })
    }

    /// The account of a token; the anonymous one if the token is missing, unknown or expired.
    pub(crate) fn account(&self, token: Option<&str>) -> Arc<Account> {
        let mut sessions = self.by_token.lock();
        sessions.retain(|_, session| session.began.elapsed() < LIFETIME);
        let Some(session) = token.and_then(|token| sessions.get_mut(token)) else {
            return Arc::clone(&self.anonymous);
        };
        session.used = Instant::now();
        Arc::clone(&session.account)
    }

    pub(crate) fn log_out(&self, token: &str) {
        self.by_token.lock().remove(token);
    }

    /// Returns the token of the new session.
    pub(crate) async fn log_in(&self, options: &Options, user: Credentials) -> Result<String> {
        let _one_at_a_time = self.logging_in.lock().await;
        let account = Account::new(options, Some(user.clone()))?;
        let wrong = Credentials::new(&user.access_key, random_token()?);
        if let Err(failure) = verify(&account, &Account::new(options, Some(wrong))?).await {
            tokio::time::sleep(FAILURE_PAUSE).await;
            return Err(failure);
        }
        self.begin(account)
    }

    /// Begins a session of a verified account, and returns its token.
    fn begin(&self, account: Account) -> Result<String> {
        let mut sessions = self.by_token.lock();
        let name = account.user().map(str::to_owned);
        let name = name.as_deref();
        // Sessions with an earlier password are of no use any more.
        sessions.retain(|_, it| {
            it.account.user() != name || it.account.credentials == account.credentials
        });
        let own = sessions.iter().filter(|(_, it)| it.account.user() == name);
        let oldest = own.clone().min_by_key(|(_, it)| it.began);
        let account = match oldest {
            Some((token, session)) => {
                let (token, account) = (token.clone(), Arc::clone(&session.account));
                if own.count() >= SESSIONS_PER_USER_MAX {
                    sessions.remove(&token);
                }
                account
            }
            None => {
                make_room_for_a_user(&mut sessions);
                Arc::new(account)
            }
        };
        let (token, began) = (random_token()?, Instant::now());
        let session = Session {
            account,
            began,
            used: began,
        };
        sessions.insert(token.clone(), session);
        Ok(token)
    }
}

fn make_room_for_a_user(sessions: &mut HashMap<String, Session>) {
    let mut last_used = HashMap::new();
    for session in sessions.values() {
        let used = last_used.entry(session.account.user());
        let used = used.or_insert(session.used);
        *used = session.used.max(*used);
    }
    if last_used.len() >= USERS_MAX {
        let idlest = last_used.into_iter().min_by_key(|(_, used)| *used);
        let idlest = idlest.and_then(|(user, _)| user.map(str::to_owned));
        sessions.retain(|_, it| it.account.user() != idlest.as_deref());
    }
}

/// A broker accepts any password if access control is off or in audit mode, or if this host is on
/// a white list. So a login counts only at a group that also rejects a wrong one.
async fn verify(account: &Account, wrong: &Account) -> Result<()> {
    let text = "login is unavailable because the brokers do not check passwords from this host";
    let mut failure = Failure::new(StatusCode::CONFLICT, text);
    let (groups, mut checks) = (account.brokers.groups().await?, FuturesUnordered::new());
    for group in &groups {
        checks.push(account.authenticate(wrong, group));
    }
    loop {
        let next = match failure.is_denied() {
            true => timeout(OTHERS_WITHIN, checks.next()).await.ok().flatten(),
            false => checks.next().await,
        };
        let Some(outcome) = next else {
            break;
        };
        match outcome {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.is_denied() => {
                let text = "the user name or the password is wrong, or the user is disabled";
                failure = Failure::new(StatusCode::UNAUTHORIZED, text);
            }
            Err(error) if !failure.is_denied() => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

fn random_token() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(Failure::upstream)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn at_the_limit_a_login_ends_the_sessions_of_the_idlest_user() {
        let options = Options {
            name_servers: "127.0.0.1:1".to_owned(),
            security: Security::default(),
            read_only: false,
            hosts: Vec::new(),
            kill_member: None,
        };
        let sessions = Sessions::new(&options).ok().unwrap();
        let log_in = |name: &str| {
            let account = Account::new(&options, Some(Credentials::new(name, "made-up")));
            sessions.begin(account.ok().unwrap()).ok().unwrap()
        };
        let user = |token: &str| sessions.account(Some(token)).user().map(str::to_owned);
        let tokens = Vec::from_iter((0..USERS_MAX).map(|n| log_in(&format!("user{n}"))));
        assert_eq!(user(&tokens[0]).as_deref(), Some("user0"));
        assert_eq!(user(&log_in("operator")).as_deref(), Some("operator"));
        let ended = (0..USERS_MAX).filter(|n| user(&tokens[*n]).is_none());
        assert_eq!(Vec::from_iter(ended), [1]);
    }
}
