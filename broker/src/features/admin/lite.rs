//! Problems of lite topics, for the runtime information.

use raftmq_lite::Counts;

use super::Admin;
use crate::base::names::listed;

/// The part of a limit, in percent, from which it is reported.
const NEAR_LIMIT: u64 = 90;

impl Admin {
    /// Empty unless this member leads and has a parent.
    pub(super) fn lite_warnings(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let (parents, config) = (self.lites.statuses(), &self.lites.cx.config.lite);
        let mut total = Counts::default();
        parents.iter().for_each(|it| total += it.1.counts);
        let is_near = |used: u64, max: u64| !parents.is_empty() && used * 100 >= max * NEAR_LIMIT;
        let (used, max) = (total.lite_topics, config.topics_max);
        let topics =
            is_near(used, max).then(|| format!("it has {used} of at most {max} lite topics"));
        let (used, max) = (total.subscriptions, config.subscriptions_max);
        let subscriptions = is_near(used, max)
            .then(|| format!("it has {used} of at most {max} lite subscriptions"));
        let groups = parents.iter().flat_map(|it| &it.1.groups);
        let groups = groups.filter(|it| it.1.overflowing > 0).map(|it| &*it.0);
        let overflow = listed(groups).map(|groups| {
            format!(
                "the active lite topics of {groups} do not fit in memory, and are scheduled \
                 round-robin"
            )
        });
        let fault = parents.iter().find_map(|(topic, status)| {
            let why = status.fault.as_ref()?;
            Some(format!(
                "new messages of {topic} do not reach their lite topics: {why}"
            ))
        });
        let all = [
            ("liteTopicsNearLimit", topics),
            ("liteSubscriptionsNearLimit", subscriptions),
            ("liteOverflow", overflow),
            ("liteFault", fault),
        ];
        all.into_iter().filter_map(|(key, text)| Some((key, text?)))
    }
}
