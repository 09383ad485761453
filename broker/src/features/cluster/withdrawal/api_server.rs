//! Reads and patches the status of pods, with the service account of this member's pod.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, Client, StatusCode};
use serde_json::{Value, json};

use super::pods::{Change, Pod, PodError, Pods, Readiness};
use crate::config::host_port;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Marks a `Ready` condition as a leader's.
const REASON: &str = "RaftMQMemberSilent";
/// These are short, because one of several API servers may have been on the lost node.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
const RESPONSE_WITHIN: Duration = Duration::from_secs(2);
/// Above the size of any object in Kubernetes.
const RESPONSE_MAX: usize = 4 << 20;

pub(crate) struct ApiServer {
    names: BTreeMap<u64, String>,
}

impl ApiServer {
    #[allow(
        deprecated,
        reason = "the alternative provider needs a large C library"
    )]
    pub(crate) fn new(names: BTreeMap<u64, String>) -> ApiServer {
        // An error means that the process has a provider.
        drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
        ApiServer { names }
    }

    /// `None` if the pod does not exist.
    async fn call(&self, member: u64, patch: Option<Value>) -> Result<Option<Value>, PodError> {
        let Some(name) = self.names.get(&member) else {
            return Ok(None);
        };
        let cause = match request(name, patch).await {
            Ok((StatusCode::OK, pod)) if pod["kind"] == "Pod" => return Ok(Some(pod)),
            Ok((StatusCode::NOT_FOUND, _)) => return Ok(None),
            Ok((StatusCode::CONFLICT, _)) => return Err(PodError::Conflict),
            Ok((status, body)) => {
                let message = body["message"].as_str().unwrap_or("no message");
                format!("the API server responds with {status}: {message:.500}")
            }
            Err(error) => format!("{error:#}"),
        };
        Err(PodError::Failed(cause))
    }
}

/// Requests are rare, so each has its own connection, and reads the files that Kubernetes rotates.
async fn request(pod: &str, patch: Option<Value>) -> anyhow::Result<(StatusCode, Value)> {
    let variable = |name| std::env::var(name).with_context(|| format!("cannot read ${name}"));
    let port = variable("KUBERNETES_SERVICE_PORT")?.parse();
    let port = port.context("$KUBERNETES_SERVICE_PORT is not a port")?;
    let server = host_port(&variable("KUBERNETES_SERVICE_HOST")?, port);
    let (token, namespace) = (account_file("token")?, account_file("namespace")?);
    let client = Client::builder()
        .tls_certs_only(Certificate::from_pem_bundle(
            account_file("ca.crt")?.as_bytes(),
        )?)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_WITHIN)
        .timeout(RESPONSE_WITHIN)
        .user_agent("raftmq")
        .build()?;
    let url = format!("https://{server}/api/v1/namespaces/{namespace}/pods/{pod}/status");
    let request = match patch {
        Some(patch) => client
            .patch(url)
            .header(CONTENT_TYPE, "application/strategic-merge-patch+json")
            .body(patch.to_string()),
        None => client.get(url),
    };
    let mut response = request.bearer_auth(token).send().await?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        anyhow::ensure!(
            body.len() <= RESPONSE_MAX,
            "the response exceeds {RESPONSE_MAX} bytes"
        );
    }
    Ok((
        response.status(),
        serde_json::from_slice(&body).unwrap_or_default(),
    ))
}

/// The kubelet keeps these files in memory, so reading them does not block.
fn account_file(name: &str) -> anyhow::Result<String> {
    let path = format!("{ACCOUNT}/{name}");
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    Ok(text.trim().to_owned())
}

fn readiness(pod: &Value) -> Readiness {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    match conditions.find(|it| it["type"] == "Ready") {
        Some(ready) if ready["status"] == "True" => Readiness::Ready,
        Some(ready) if ready["reason"] == REASON => Readiness::Withdrawn,
        _ => Readiness::NotReady,
    }
}

impl Pods for ApiServer {
    fn read(&self, member: u64) -> BoxFuture<'_, Result<Option<Pod>, PodError>> {
        Box::pin(async move {
            Ok(self.call(member, None).await?.and_then(|pod| {
                Some(Pod {
                    member,
                    version: pod["metadata"]["resourceVersion"].as_str()?.to_owned(),
                    readiness: readiness(&pod),
                })
            }))
        })
    }

    fn change<'a>(&'a self, pod: &'a Pod, change: Change) -> BoxFuture<'a, Result<(), PodError>> {
        let (kind, status, reason) = match change {
            Change::Withdraw => ("Ready", "False", Some(REASON.to_owned())),
            Change::Restore => ("Ready", "True", None),
            // A patch that changes nothing would leave the version as it is.
            Change::Fence => (
                "raftmq/fence",
                "True",
                Some(format!("Version{}", pod.version)),
            ),
        };
        let now = jiff::Timestamp::now().to_string();
        let condition =
            json!({"type": kind, "status": status, "reason": reason, "lastTransitionTime": now});
        let patch = json!({
            "metadata": {"resourceVersion": pod.version},
            "status": {"conditions": [condition]},
        });
        Box::pin(async move {
            let changed = self.call(pod.member, Some(patch)).await?;
            changed.map(drop).ok_or(PodError::Conflict)
        })
    }
}
