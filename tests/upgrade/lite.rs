//! Lite topics before and after their feature level.

use anyhow::{Result, ensure};
use raftmq_tests::calls::{self, Refusal};
use raftmq_tests::cluster::Cluster;
use raftmq_tests::lite::{Session, parent_request};
use raftmq_tests::wire::Connection;

/// The feature level of lite topics.
pub(crate) const LEVEL: u64 = 13;

/// No parent can be created through any member of the current version, and each names the cause.
pub(crate) fn require_rejected(cluster: &Cluster) -> Result<()> {
    for member in &cluster.members {
        let broker = &mut Connection::open(&member.address())?;
        let outcome = calls::call(broker, &parent_request(Session::TOPIC, ""));
        let refusal = outcome
            .as_ref()
            .err()
            .and_then(|it| it.downcast_ref::<Refusal>());
        let names_cause = refusal.is_some_and(|it| it.remark.contains("needs feature level 13"));
        ensure!(names_cause, "{}: {outcome:?}", member.name());
    }
    Ok(())
}

/// Lite topics work through every member, without another restart.
pub(crate) fn require_served(cluster: &Cluster) -> Result<()> {
    let mut session = Session::start(&mut Connection::open(&cluster.members[0].address())?)?;
    let mut others = cluster.members[1..].iter();
    others.try_for_each(|member| session.advance(&mut Connection::open(&member.address())?))
}
