//! The metrics of topic links, which only the leader has.

use raftmq_server::Page;

use crate::features::messaging::links::Links;

pub(super) fn write_links(page: &mut Page, links: &Links) {
    for link in links.statuses() {
        let labels = [("link", &*link.config.name)];
        for (name, help, value) in [
            (
                "raftmq_link_lag_seconds",
                "Upper bound on how long a message has been waiting in the link's source.",
                link.lag_seconds,
            ),
            (
                "raftmq_link_lag_messages",
                "Messages that were waiting in the source at the last contact.",
                link.lag_messages,
            ),
            (
                "raftmq_link_diverged_queues",
                "Queues that have stopped because their source was rewound.",
                link.diverged_queues,
            ),
            (
                "raftmq_link_failing",
                "1 if the link or one of its queues has an error.",
                link.error.is_some().into(),
            ),
            (
                "raftmq_link_paused",
                "1 if the link is paused.",
                link.config.paused.into(),
            ),
        ] {
            page.gauge(name, help, &labels, value);
        }
        let help = "Messages that the link has stored.";
        page.counter("raftmq_link_copied_total", help, &labels, link.copied);
        let help = "Messages that the source deleted before they were copied, or that an operator \
            skipped.";
        page.counter("raftmq_link_skipped_total", help, &labels, link.skipped);
    }
}
