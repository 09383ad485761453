//! Describes this broker group's metadata (request 41023).

use std::sync::Arc;

use raftmq_proto::body::perm;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::table;
use raftmq_scaling::inventory::{AFTER_FIELD, Inventory, Item};
use raftmq_scaling::{Topic, layout};

use super::{Scaling, json};
use crate::base::groups::is_ordered;
use crate::base::names::is_of_type;
use crate::base::request::{Outcome, Refusal, field};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::metadata_writer::FORBIDDEN;
use crate::features::cluster::{lifecycle, permission, system};
use crate::features::messaging::offsets::rows_with_prefix;
use crate::features::messaging::send::checks::Lookup as _;

impl Scaling {
    pub(super) fn is_system_topic(&self, topic: &str) -> bool {
        system::is_system_topic(&self.cx.names, topic)
            || self.cx.config.topics.get().trace_topic.as_deref() == Some(topic)
    }

    pub(super) fn topic(&self, name: &str) -> Option<Topic> {
        // In this order, a resize that has just ended is not taken for a cancelled one.
        let resize = lifecycle::RESIZES.get(self.cx.state(), name);
        let config = self.cx.state().topic(name)?;
        let holders = &self.admin.holders;
        let found = holders.consumers(name);
        let (consumers, inferred) = (found.clustering, &found.remembered | &found.lite);
        let all = &consumers | &inferred;
        let uncommitted = consumers
            .iter()
            .filter(|it| !holders.has_committed(it, name));
        let wants_order = |group: &String| {
            let known = self.cx.state().group(group);
            self.sends.lookup.holds_locks(group) || known.is_some_and(|it| is_ordered(&it, &config))
        };
        Some(Topic {
            is_ordered: config.order
                || is_of_type(&config, "FIFO")
                || layout::number(&config) > 0
                || resize.is_some()
                || consumers.iter().chain(&found.remembered).any(wants_order),
            resize: resize.map(|it| self.report(name, it, &all)),
            is_broadcast: !found.broadcasting.is_empty(),
            opening: lifecycle::OPENINGS
                .get(self.cx.state(), name)
                .filter(|it| it.end(&config).is_some()),
            has_messages: holders.queues(name).iter().any(|it| !it.is_empty()),
            uncommitted: uncommitted.cloned().collect(),
            config: Arc::unwrap_or_clone(config),
            consumers,
            inferred,
        })
    }

    /// Without the users.
    pub(super) async fn inventory(self: &Arc<Self>) -> Result<Inventory, Refusal> {
        let this = Arc::clone(self);
        let read = spawn_blocking(move || this.read_inventory());
        read.await.map_err(Refusal::error)?
    }

    fn read_inventory(&self) -> Result<Inventory, Refusal> {
        self.admin.holders.remember_resets()?;
        let permission = permission::effective(&self.cx.group, self.cx.config.permission);
        let mut all = Inventory {
            is_writable: perm::is_writable(permission),
            ..Inventory::default()
        };
        let mut add =
            |kind: &str, name: &str, item| all.items.insert(format!("{kind}:{name}"), item);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for config in self.cx.state().topics() {
            let name = &config.topic_name;
            if !self.is_system_topic(name)
                && name::group_of(name).is_none()
                && let Some(topic) = self.topic(name)
            {
                add("Topic", name, Item::Topic(topic.into()));
            }
        }
        for group in self.cx.state().groups() {
            if !name::is_system_group(&group.group_name) {
                let item = Item::Group(Box::new((*group).clone()));
                add("Group", &group.group_name, item);
            }
        }
        for (subject, rates) in rows_with_prefix(self.cx.state(), table::QUOTAS, &[], |_| true)? {
            add("Quota", &text(&subject), Item::Row(text(&rates)));
        }
        for mode in self.pops.modes()? {
            let names = format!("{}@{}", mode.topic, mode.consumer_group);
            add("Mode", &names, Item::Row(text(&mode.to_json())));
        }
        for key in FORBIDDEN.keys(self.cx.state()) {
            add("ReadBan", &key, Item::Row(String::new()));
        }
        Ok(all)
    }

    pub(crate) async fn inventory_page(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        json(&self.inventory().await?.page(field(request, AFTER_FIELD)))
    }
}
