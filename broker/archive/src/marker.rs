//! The object by which a member recognizes its group's archive.
//!
//! URLs are not compared: members may reach one bucket at different endpoints, and a bucket can be
//! moved. And equal URLs prove nothing, as a `file://` directory may be unshared or unmounted.

use raftmq_proto::archive::Settings;
use serde::{Deserialize, Serialize};

use crate::{Bucket, Error, Result};

/// The marker's content. It lets an operator or a restore find a broker group's prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Marker {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub broker_name: String,
    /// When the archive was created, in ms.
    pub created_timestamp: i64,
    /// If the group was rolled back, by restoring the same backup again: the last log object of
    /// each earlier attempt's backup. One that has a later object was not rolled back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// The directory of a group's marker.
pub fn directory(prefix: &str) -> String {
    format!("{prefix}/group")
}

/// The name has the term, so that only the leader who records it in [`Settings`] has created it.
pub(crate) fn name(prefix: &str, term: u64) -> String {
    format!("{}/{term}.json", directory(prefix))
}

pub(crate) fn term_of(name: &str) -> Option<u64> {
    name.rsplit('/').next()?.strip_suffix(".json")?.parse().ok()
}

/// Checks that a bucket is reachable and has the group's archive, if that exists yet.
pub async fn check(bucket: &Bucket, settings: &Settings) -> Result<()> {
    if settings.marker.is_empty() && bucket.is_configured() {
        return Ok(());
    }
    match bucket.get(&settings.marker, None).await {
        Err(Error::Missing(name)) => Err(Error::Unusable(format!(
            "archiveUrl {} is not this broker group's archive: it has no object {name}; all \
             members need the same bucket or shared directory, and if only that object is lost, \
             create it with the content {{}}",
            bucket.url()
        ))),
        found => found.map(drop),
    }
}
