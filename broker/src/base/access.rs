//! What a request does, and to which resources.

use std::borrow::Cow;

use raftmq_proto::code::request::RAFT_CHECK_ACCESS;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::IS_PROGRESS_FIELD;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Produces messages.
    Pub,
    /// Produces a reply, which any user may send to the cluster's reply topic.
    Reply,
    /// Finds a topic, for producing or for consuming.
    Route,
    /// Gets messages for a consumer group.
    Receive,
    /// Any other part of consuming.
    Sub,
    /// Commits an offset: consuming if a consumer does it, an update if a tool does.
    Commit,
    /// Registers or unregisters the client itself.
    Register,
    /// Reads messages, or a group's members, as a consumer or as a tool.
    Read,
    /// Reads offsets or times, as a consumer or as a tool.
    Query,
    /// Has a consumer process a message again.
    Redeliver,
    Get,
    List,
    Create,
    Update,
    Delete,
    /// Changes users or their permissions.
    Grant,
    /// Only members may send it.
    Internal,
}

#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Resource<'a> {
    #[display("Topic:{_0}")]
    Topic(Cow<'a, str>),
    #[display("Group:{_0}")]
    Group(Cow<'a, str>),
    Cluster,
    /// Whatever a malformed body may name.
    #[display("?")]
    Unreadable,
}

impl Resource<'_> {
    pub(crate) fn into_owned(self) -> Resource<'static> {
        match self {
            Resource::Topic(name) => Resource::Topic(name.into_owned().into()),
            Resource::Group(name) => Resource::Group(name.into_owned().into()),
            Resource::Cluster => Resource::Cluster,
            Resource::Unreadable => Resource::Unreadable,
        }
    }
}

/// The code of the change that a tool's `RAFT_CHECK_ACCESS` asks about.
pub(crate) fn checked_code(check: &RemotingCommand) -> Option<i32> {
    let check = Some(check).filter(|it| it.code == RAFT_CHECK_ACCESS)?;
    check.ext_fields.get("checkedCode")?.parse().ok()
}

/// That change. Its fields arrive with a prefix, because an older broker would take a plain `topic`
/// for a question about sending or receiving.
pub(crate) fn checked_request(check: &RemotingCommand) -> RemotingCommand {
    let mut change = RemotingCommand::request(checked_code(check).unwrap_or_default());
    for (name, value) in check.ext_fields.iter() {
        if let Some(name) = name.strip_prefix("checked.") {
            change.ext_fields.insert(name, value);
        }
    }
    change.with_body(check.body.clone())
}

/// Finds the resources that a request names. Called only when they are needed.
pub(crate) type Resources = fn(&RemotingCommand) -> Vec<Resource<'_>>;

/// What a row of the request table declares.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(crate) action: Action,
    pub(crate) resources: Resources,
}

impl Access {
    /// The resources that an operator changes by this request, for the audit log.
    pub(crate) fn changed(self, request: &RemotingCommand) -> Option<String> {
        let is_change = match self.action {
            _ if request.code == RAFT_CHECK_ACCESS => false,
            Action::Create | Action::Update | Action::Delete => true,
            Action::Redeliver | Action::Grant => true,
            // Tools are Java clients that wait for the response and do not consume in the group.
            Action::Commit => {
                request.language == LanguageCode::JAVA
                    && !request.is_oneway()
                    && request.ext_fields.get(IS_PROGRESS_FIELD).is_none()
            }
            _ => false,
        };
        is_change.then(|| {
            let resources = (self.resources)(request);
            let names: Vec<_> = resources.iter().map(Resource::to_string).collect();
            names.join(" ")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_commit_is_a_change_only_for_a_tool() {
        let commit = Access {
            action: Action::Commit,
            resources: |_| vec![Resource::Group("g".into()), Resource::Topic("T".into())],
        };
        let tool = RemotingCommand::request(15);
        assert_eq!(commit.changed(&tool).unwrap(), "Group:g Topic:T");
        let mut oneway = tool.clone();
        oneway.mark_oneway();
        let go = RemotingCommand {
            language: LanguageCode::GO,
            ..tool.clone()
        };
        for progress in [oneway, go, tool.with_field(IS_PROGRESS_FIELD, "true")] {
            assert_eq!(commit.changed(&progress), None, "{progress:?}");
        }
    }
}
