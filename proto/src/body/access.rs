//! Bodies about users and policies (3001 to 3010), and about a server's security (41008).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::json_bodies;

/// A user of ACL 2.0. An update changes only the members that are present.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserInfo {
    /// Never in a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// `enable` or `disable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_status: Option<String>,
    /// `Normal` or `Super`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_type: Option<String>,
    /// The name that the user signs with.
    pub username: String,
}

impl fmt::Debug for UserInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserInfo")
            .field("username", &self.username)
            .field("user_type", &self.user_type)
            .field("user_status", &self.user_status)
            .finish_non_exhaustive()
    }
}

/// The policies of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AclInfo {
    /// At most one of each type.
    pub policies: Vec<PolicyInfo>,
    /// `User:` and a name.
    pub subject: String,
}

/// The entries of one type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyInfo {
    /// At most one for each resource.
    pub entries: Vec<PolicyEntryInfo>,
    /// `Custom`, which is the default, or `Default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_type: Option<String>,
}

/// Allows or denies actions on a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyEntryInfo {
    /// Such as `Pub` or `All`.
    pub actions: Vec<String>,
    /// `Allow` or `Deny`.
    pub decision: String,
    /// Such as `Topic:orders`, `Group:shop-*` or `*`.
    pub resource: String,
    /// Addresses or CIDR blocks; none means all.
    pub source_ips: Vec<String>,
}

/// How a broker or a nameserver is protected. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecurityStatus {
    /// Access control: `off`, `audit`, `authenticate` (any valid user may do all) or `enforce`.
    pub access: String,
    /// The certificates in use, including CAs.
    pub certificates: Vec<CertificateStatus>,
    /// A digest of the ACL 1.0 files without their secrets; members should agree on it.
    pub files_digest: String,
    /// Client connections without TLS.
    pub plain_connections: u64,
    /// `raftTlsMode`; empty for a nameserver.
    pub raft_tls_mode: String,
    /// A digest of users and policies without their secrets; groups should agree on it.
    pub rules_digest: String,
    /// `tls.server.mode`.
    pub tls_mode: String,
    /// What the server warns of, such as a sample secret, a white list or a failed reload.
    pub warnings: Vec<String>,
    /// Requests that audit mode would have rejected since the start.
    pub would_reject: u64,
}

/// A certificate that a server has loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateStatus {
    /// When it expires, in ms since the epoch.
    pub not_after_ms: i64,
    /// The setting that names its file.
    pub setting: String,
    /// Its subject.
    pub subject: String,
}

json_bodies!(UserInfo, AclInfo, SecurityStatus);
