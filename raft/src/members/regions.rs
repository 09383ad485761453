//! The changes of members that regions need.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use raftmq_proto::table::FEATURE_LEVEL_REGIONS;

use super::{MemberError, Members};
use crate::regions::Layout;
use crate::types::{Node, StoredMembership};

impl Members {
    /// The `regionId` of this member, and of each other one that responds.
    pub(crate) async fn reported_regions(&self) -> BTreeMap<u64, String> {
        let replies = self.network.survey_others().await.into_iter();
        let mut regions = BTreeMap::from_iter(replies.map(|(id, reply)| (id, reply.region)));
        regions.insert(self.options.self_id, self.options.region.clone());
        regions.retain(|_, region| !region.is_empty());
        regions
    }

    /// The nodes to write for a new or moved member. The first one in another region has the
    /// regions of all members recorded.
    pub(super) async fn with_regions(
        &self,
        membership: &StoredMembership,
        id: u64,
        mut node: Node,
    ) -> BTreeMap<u64, Node> {
        let own = &self.options.region;
        if node.region.is_empty() {
            node.region.clone_from(own);
        }
        if Layout::of(membership.membership()).has_regions() {
            return [(id, node)].into();
        }
        let (is_apart, level) = (node.region != *own, self.store.state.feature_level());
        if is_apart && level < FEATURE_LEVEL_REGIONS {
            tracing::warn!(
                member = id,
                region = node.region,
                level,
                "this member cannot be a standby yet: once the group has feature level \
                 {FEATURE_LEVEL_REGIONS}, run mqadmin updateMember for it"
            );
        }
        if !is_apart || level < FEATURE_LEVEL_REGIONS {
            return [(id, Node::new(node.addr))].into();
        }
        let reported = self.reported_regions().await;
        let others = membership.nodes().map(|(id, Node { addr, .. })| {
            let (addr, region) = (addr.clone(), reported.get(id).unwrap_or(own).clone());
            (*id, Node { addr, region })
        });
        others.chain([(id, node)]).collect()
    }

    /// Makes these members the voters. The former ones stay as learners.
    pub(crate) async fn replace_voters(&self, voters: BTreeSet<u64>) -> Result<(), MemberError> {
        assert!(voters.contains(&self.options.self_id), "a leader stays");
        let Ok(_lock) = self.change_lock.try_lock() else {
            return Err(MemberError::UnderWay);
        };
        if self.membership().get_joint_config().len() > 1 {
            return Err(MemberError::UnderWay);
        }
        self.require_quorum(&voters).await?;
        let change = ChangeMembers::ReplaceAllVoters(voters);
        self.commit_keeping(change, true).await
    }
}
