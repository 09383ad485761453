//! The JSON API. `docs/console-api.md` describes each route.
//!
//! Invariant: only `change` changes the cluster, and `handle` calls it only after `may_change`.

mod access;
mod cluster;
mod consumer;
mod dead_letters;
mod export;
mod groups;
mod lists;
mod lite;
mod messages;
mod mqadmin;
mod offsets;
mod permissions;
mod quotas;
mod record;
mod scan;
mod topic;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{COOKIE, HeaderValue, ORIGIN, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raftmq_proto::signature::Credentials;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Options;
use crate::http::{Failure, Response, Result, header, json_response};
use crate::sessions::{Account, Sessions};

/// Requests that are at the brokers at once. Each holds at most one export or a page of messages.
const IN_FLIGHT_MAX: usize = 16;
const TURN_WITHIN: Duration = Duration::from_secs(5);
const HANDLED_WITHIN: Duration = Duration::from_secs(30);

pub(crate) struct Console {
    pub(crate) options: Options,
    address: SocketAddr,
    sessions: Sessions,
    in_flight: Semaphore,
}

impl Console {
    pub(crate) fn new(options: Options, address: SocketAddr) -> anyhow::Result<Console> {
        let sessions = Sessions::new(&options).map_err(|it| anyhow::anyhow!(it.text))?;
        Ok(Console {
            options,
            address,
            sessions,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
        })
    }

    fn may_change(&self, account: &Account) -> Result<()> {
        // A host name means that a proxy brings users from other machines.
        let is_local = self.address.ip().is_loopback() && self.options.hosts.is_empty();
        let text = match account.user() {
            _ if self.options.read_only => "this console is read-only",
            None if !is_local => "this console is reachable from the network: changes need a login",
            _ => return Ok(()),
        };
        Err(Failure::new(StatusCode::FORBIDDEN, text))
    }

    /// Browsers share cookies between the ports of a host.
    fn cookie_name(&self) -> String {
        format!("raftmq{}", self.address.port())
    }

    fn token<'h>(&self, head: &'h Parts) -> Option<&'h str> {
        let prefix = self.cookie_name() + "=";
        let mut cookies = header(&head.headers, COOKIE)?.split(';');
        cookies.find_map(|cookie| cookie.trim().strip_prefix(&prefix))
    }

    /// Without a `Path`, the cookie applies to the API wherever a proxy has put it.
    fn set_cookie(&self, head: &Parts, token: &str) -> Result<Response> {
        let mut cookie = format!("{}={token}; HttpOnly; SameSite=Strict", self.cookie_name());
        if header(&head.headers, ORIGIN).is_some_and(|it| it.starts_with("https:")) {
            cookie += "; Secure";
        }
        if token.is_empty() {
            cookie += "; Max-Age=0";
        }
        let mut response = json_response(&json!({}));
        let cookie = HeaderValue::try_from(cookie).map_err(Failure::upstream)?;
        response.headers_mut().insert(SET_COOKIE, cookie);
        Ok(response)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    username: String,
    password: String,
}

/// A request that names one topic, group or user.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    name: String,
}

pub(crate) async fn handle(
    console: &Console,
    route: &str,
    head: &Parts,
    body: Bytes,
) -> Result<Response> {
    let token = console.token(head);
    let account = console.sessions.account(token);
    let text = head.uri.query().unwrap_or_default();
    // These need no broker, so slow requests cannot hold up the live view.
    match (&head.method, route) {
        (&Method::GET, "session") => return Ok(json_response(&session(console, &account))),
        (&Method::GET, "cluster") => return Ok(json_response(&account.monitor.status().await?)),
        (&Method::GET, "cluster/history") => {
            return Ok(json_response(
                &cluster::history(&account, query(text)?).await?,
            ));
        }
        (&Method::POST, "logout") => {
            console.sessions.log_out(token.unwrap_or_default());
            return console.set_cookie(head, "");
        }
        _ => {}
    }
    let handled = async {
        if head.method == Method::POST && route == "login" {
            let login: Login = parse(&body)?;
            let user = Credentials::new(login.username.trim(), login.password);
            let token = console.sessions.log_in(&console.options, user).await?;
            return console.set_cookie(head, &token);
        }
        let Ok(Ok(_permit)) = timeout(TURN_WITHIN, console.in_flight.acquire()).await else {
            let text = format!("too many requests in flight (limit {IN_FLIGHT_MAX})");
            return Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, text));
        };
        let value = match head.method {
            Method::GET if route == "dead-letters/export" => {
                return export::export(&account.brokers, query(text)?).await;
            }
            Method::GET if route == "messages/export" => {
                return export::messages(&account.brokers, query(text)?).await;
            }
            Method::GET => Box::pin(read(&account, route, text)).await,
            Method::POST => {
                console.may_change(&account)?;
                Box::pin(change(console, &account, route, &body)).await
            }
            _ => Err(Failure::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "use GET or POST",
            )),
        };
        Ok(json_response(&value?))
    };
    timeout(HANDLED_WITHIN, handled).await.unwrap_or_else(|_| {
        let text = format!("timed out after {HANDLED_WITHIN:?}; the change may have been applied");
        Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, text))
    })
}

async fn read(account: &Account, route: &str, text: &str) -> Result<Value> {
    let brokers = &account.brokers;
    match route {
        "clusters" => cluster::names(brokers).await,
        "cluster/archive" => cluster::archive(brokers, query(text)?).await,
        "cluster/doctor" => cluster::report(brokers, "doctor", "findings").await,
        "cluster/links" => cluster::report(brokers, "linkStatus", "links").await,
        "cluster/adoptions" => cluster::report(brokers, "adoptBroker", "adoptions").await,
        "cluster/regions" => cluster::report(brokers, "regionStatus", "groups").await,
        "cluster/scaling" => cluster::report(brokers, "scalingStatus", "groups").await,
        "permissions" => permissions::show(brokers, query(text)?).await,
        "topics" => lists::topics(brokers, query(text)?).await,
        "topic" => topic::show(brokers, query(text)?).await,
        "topic/lite" => lite::topics(brokers, query(text)?).await,
        "topic/producers" => topic::producers(brokers, query(text)?).await,
        "consumers" => lists::consumers(brokers, query(text)?, false).await,
        "consumer" => consumer::show(brokers, query(text)?).await,
        "consumer/lite" => lite::lag(brokers, query(text)?).await,
        "consumer/stack" => consumer::stack(brokers, query(text)?).await,
        "consumer/reset-preview" => offsets::preview(brokers, query(text)?).await,
        "messages" => scan::page(brokers, query(text)?).await,
        "messages/search" => messages::search(brokers, query(text)?).await,
        "messages/at" => scan::at(brokers, query(text)?).await,
        "messages/pending" => messages::pending(brokers, query(text)?).await,
        "message" => messages::show(brokers, query(text)?).await,
        "message/trace" => messages::trace(brokers, query(text)?).await,
        "message/diagnosis" => messages::diagnosis(brokers, query(text)?).await,
        "dead-letters" => lists::consumers(brokers, query(text)?, true).await,
        "quotas" => quotas::list(brokers).await,
        "users" => access::users(brokers, query(text)?).await,
        "user" => access::user(brokers, query(text)?).await,
        _ => Err(Failure::not_found(format!("there is no GET /api/{route}"))),
    }
}

async fn change(console: &Console, account: &Account, route: &str, body: &[u8]) -> Result<Value> {
    let brokers = &account.brokers;
    match route {
        "cluster/transfer-leader" => cluster::transfer_leader(brokers, parse(body)?).await,
        "cluster/kill-leader" => {
            cluster::kill_leader(&console.options, brokers, parse(body)?).await
        }
        "cluster/balance-leaders" => cluster::balance_leaders(brokers).await,
        "cluster/sync-metadata" => cluster::sync_metadata(brokers, parse(body)?).await,
        "topic/create" => topic::create(brokers, parse(body)?).await,
        "topic/update" => topic::update(brokers, parse(body)?).await,
        "topic/delete" => topic::remove(brokers, "deleteTopic", parse(body)?).await,
        "topic/purge" => topic::remove(brokers, "purgeTopic", parse(body)?).await,
        "topic/send" => topic::send(brokers, parse(body)?).await,
        "consumer/create" => groups::create(brokers, parse(body)?).await,
        "consumer/delete" => groups::delete(brokers, parse(body)?).await,
        "consumer/update" => consumer::update(brokers, parse(body)?).await,
        "consumer/reset" => offsets::reset(brokers, parse(body)?).await,
        "dead-letters/resend" => dead_letters::resend(brokers, parse(body)?).await,
        "dead-letters/resend-all" => dead_letters::resend_all(brokers, parse(body)?).await,
        "quota/update" => quotas::update(brokers, parse(body)?).await,
        "user/create" => access::save_user(brokers, "createUser", parse(body)?).await,
        "user/update" => access::save_user(brokers, "updateUser", parse(body)?).await,
        "user/delete" => access::delete_user(brokers, parse(body)?).await,
        "policy/create" => access::create_policy(brokers, parse(body)?).await,
        "policy/delete" => access::delete_policy(brokers, parse(body)?).await,
        _ => Err(Failure::not_found(format!("there is no POST /api/{route}"))),
    }
}

fn session(console: &Console, account: &Account) -> Value {
    let read_only = console.may_change(account).is_err();
    json!({
        "user": account.user(),
        "readOnly": read_only,
        "canKill": console.options.kill_member.is_some() && !read_only,
        "version": env!("CARGO_PKG_VERSION"),
    })
}

fn query<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_urlencoded::from_str(text).map_err(|it| Failure::invalid(format!("invalid query: {it}")))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .map_err(|it| Failure::invalid(format!("invalid request body: {it}")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_has_every_route() {
        let manual = include_str!("../../../../docs/console-api.md");
        let source = include_str!("mod.rs");
        let arms = source.lines().filter_map(|it| it.trim().strip_prefix('"'));
        let routes: Vec<_> = arms.filter_map(|it| it.split_once("\" =>")).collect();
        assert!(routes.len() > 30);
        for (route, _) in routes {
            assert!(manual.contains(&format!("| `{route}` |")), "{route}");
        }
    }
}
