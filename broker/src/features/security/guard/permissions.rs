//! Tells a tool what its user may do (request 41030), so that it offers nothing else.

use raftmq_proto::body::to_json;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::permissions::Permissions;

use super::Guard;
use crate::base::access::Action::{self, Create, Delete, Get, Grant, List, Pub, Sub, Update};
use crate::base::access::Resource;
use crate::base::request::PendingRequest;

impl Guard {
    pub(crate) fn permissions(&self, pending: &PendingRequest) -> RemotingCommand {
        let (principal, request) = (&pending.principal, &pending.request);
        let allowed = |actions: &[Action], on: Resource<'_>| {
            let permits = |it: &&Action| self.permits(principal, request.code, **it, on.clone());
            Vec::from_iter(actions.iter().filter(permits).map(|it| format!("{it:?}")))
        };
        let rules = self.rules.current();
        let user = principal.user().and_then(|name| rules.user(name));
        let named = |kind: &str| request.ext_fields.get(&kind.to_lowercase());
        let of = |kind: &str, resource: fn(&str) -> Resource<'_>| match named(kind) {
            Some(name) => allowed(&[Pub, Sub, Get, Create, Update, Delete], resource(name)),
            None if user.is_some_and(|it| it.creates_any(kind)) => vec!["Create".to_owned()],
            None => allowed(&[Create], resource("*")),
        };
        RemotingCommand::success().with_body(to_json(&Permissions {
            cluster: allowed(&[List, Get, Update, Grant], Resource::Cluster),
            topic: of("Topic", |name| Resource::Topic(name.into())),
            group: of("Group", |name| Resource::Group(name.into())),
        }))
    }
}
