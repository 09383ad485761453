//! The formats with which a tool finds out what its user may see and do.

use serde::{Deserialize, Serialize};

/// Field of `RAFT_TOPIC_SUMMARIES` and `RAFT_GROUP_SUMMARIES`: a user who may not list the cluster
/// gets the topics or groups for which it has `Get`.
pub const VISIBLE_FIELD: &str = "visibleOnly";

/// The response to `RAFT_PERMISSIONS`: names of actions, such as `Pub`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permissions {
    /// On the cluster. `Grant` marks a super user.
    pub cluster: Vec<String>,
    /// On the request's `topic`. Without one, `Create` if some name would allow it.
    pub topic: Vec<String>,
    /// Likewise for its `group`.
    pub group: Vec<String>,
}
