//! The metrics of topic links, which only the leader has.

use raftmq_server::Page;

use crate::features::messaging::links::Links;

pub(super) fn write_links(page: &mut Page, links: &Links) {
    for link in links.statuses() {
        let labels = [("link", &*link.config.name)];
        metrics! { page, &labels;
            gauge "raftmq_link_lag_seconds" = link.lag_seconds,
                "Upper bound on how long a message has been waiting in the link's source.";
            gauge "raftmq_link_lag_messages" = link.lag_messages,
                "Messages that were waiting in the source at the last contact.";
            gauge "raftmq_link_diverged_queues" = link.diverged_queues,
                "Queues that have stopped because their source was rewound.";
            gauge "raftmq_link_failing" = link.error.is_some(),
                "1 if the link or one of its queues has an error.";
            gauge "raftmq_link_paused" = link.config.paused, "1 if the link is paused.";
            counter "raftmq_link_copied_total" = link.copied, "Messages that the link has stored.";
            counter "raftmq_link_skipped_total" = link.skipped,
                "Messages that the source deleted before they were copied, or that an operator \
                 skipped.";
        }
    }
}
