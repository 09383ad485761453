//! RocketMQ's `updateTopic` and `updateSubGroup` give each omitted option its default. Scripts rely
//! on that, and people are surprised by it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

/// A silent broker group must not hold up the update of the others.
pub(super) const WARNING_WITHIN: Duration = Duration::from_millis(500);

/// Names the settings in which `wanted` differs from what the command `instead` would store.
pub(super) async fn warn_of_resets<'a, T: Serialize, F: Future<Output = anyhow::Result<T>>>(
    instead: &str,
    addresses: &'a BTreeSet<String>,
    wanted: &T,
    altered: impl Fn(&'a str) -> F,
) {
    let (wanted, mut resets) = (json!(wanted), BTreeSet::new());
    let lookups = addresses
        .iter()
        .map(|it| timeout(WARNING_WITHIN, altered(it)));
    for kept in join_all(lookups).await.into_iter().flatten().flatten() {
        for (key, old) in json!(kept).as_object().into_iter().flatten() {
            let new = &wanted[key];
            resets.extend((new != old).then(|| format!("{key} from {old} to {new}")));
        }
    }
    if !resets.is_empty() {
        let resets = Vec::from_iter(resets).join(", ");
        eprintln!("warning: omitted options reset {resets}; {instead} changes only what is named");
    }
}
