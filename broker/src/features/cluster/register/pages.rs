//! Encodes topics as the bodies of one or more registrations.
//!
//! A nameserver merges each registration into its routes, so a large topic table is sent in pages
//! and a change as only the topics that changed. The exception is a nameserver with
//! `deleteTopicWithBrokerRegistration`, which needs all topics in one request.

use std::sync::Arc;

use bytes::Bytes;
use raftmq_proto::body::{
    DataVersion, RegisterBrokerBody, TopicConfig, TopicConfigSerializeWrapper, perm,
};
use raftmq_proto::frame::FRAME_MAX;

/// Topics per page: about 0.5 MiB, so that no request holds up a nameserver's route queries.
const PAGE_TOPICS: usize = 2048;
/// Longer attributes are omitted, which bounds the size of a page. Routes do not contain them.
const ATTRIBUTE_MAX: usize = 256;
/// Largest body that leaves room for the header.
const BODY_MAX: usize = FRAME_MAX - 4096;

/// Topics to send to one nameserver.
pub(super) struct Update {
    pub(super) version: DataVersion,
    pub(super) topics: Vec<Arc<TopicConfig>>,
    /// Whether the topics may be split over several requests.
    pub(super) paged: bool,
    /// Whether the nameserver already has this version.
    pub(super) refresh: bool,
}

/// The body of one registration.
pub(super) struct Page {
    pub(super) body: Bytes,
    pub(super) compressed: bool,
}

impl Update {
    fn page_size(&self) -> usize {
        if self.paged { PAGE_TOPICS } else { usize::MAX }
    }

    /// At least one: an update without topics still registers the address.
    pub(super) fn page_count(&self) -> usize {
        self.topics.len().div_ceil(self.page_size()).max(1)
    }

    /// Encodes a page. `permission` is `brokerPermission`.
    pub(super) fn page(&self, nth: usize, permission: i32, compress: bool) -> Page {
        let mut data_version = self.version;
        // A nameserver updates known topics only if the version differs from the previous
        // request's. Only the last page has the real one, so an interrupted update is repeated.
        // A refresh keeps the version, or it would undo `wipeWritePerm`.
        if !self.refresh {
            let remaining = self.page_count().saturating_sub(nth + 1);
            data_version.timestamp = data_version.timestamp.wrapping_sub(remaining as i64);
        }
        let restricted = !perm::is_readable(permission) || !perm::is_writable(permission);
        let row = |topic: &Arc<TopicConfig>| {
            let mut topic = TopicConfig::clone(topic);
            if restricted {
                topic.perm &= permission;
            }
            topic
                .attributes
                .retain(|key, value| key.len() + value.len() <= ATTRIBUTE_MAX);
            (topic.topic_name.clone(), topic)
        };
        let topics = self.topics.chunks(self.page_size()).nth(nth);
        let body = RegisterBrokerBody {
            filter_server_list: Vec::new(),
            topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
                data_version,
                topic_config_table: topics.unwrap_or_default().iter().map(row).collect(),
                ..TopicConfigSerializeWrapper::default()
            },
        };
        let json = (!compress).then(|| body.to_json());
        let json = json.filter(|json| json.len() <= BODY_MAX);
        Page {
            compressed: json.is_none(),
            body: json.unwrap_or_else(|| body.encode_compressed()).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftmq_proto::frame::CURRENT_VERSION;

    use super::*;

    /// Timestamp and topic count of each page.
    fn pages(topics: usize, width: usize, paged: bool, refresh: bool) -> Vec<(i64, usize)> {
        let topic = |n| {
            Arc::new(TopicConfig::new(
                format!("{n:<width$}").replace(' ', "x"),
                1,
                6,
            ))
        };
        let update = Update {
            version: DataVersion {
                counter: 1,
                state_version: 7,
                timestamp: 100,
            },
            topics: (0..topics).map(topic).collect(),
            paged,
            refresh,
        };
        let decode = |nth| {
            let page = update.page(nth, 6, false);
            assert!(page.body.len() <= BODY_MAX);
            let body = RegisterBrokerBody::decode(&page.body, page.compressed, CURRENT_VERSION);
            let table = body.unwrap().topic_config_serialize_wrapper;
            assert_eq!(table.data_version.state_version, 7);
            (table.data_version.timestamp, table.topic_config_table.len())
        };
        (0..update.page_count()).map(decode).collect()
    }

    #[test]
    fn only_the_last_page_of_a_change_has_the_real_version() {
        assert_eq!(pages(0, 8, true, false), [(100, 0)]);
        assert_eq!(
            pages(4097, 8, true, false),
            [(98, 2048), (99, 2048), (100, 1)]
        );
        assert_eq!(pages(2049, 8, true, true), [(100, 2048), (100, 1)]);
    }

    #[test]
    fn an_unpaged_table_larger_than_a_frame_is_compressed() {
        assert_eq!(pages(28_000, 250, false, false), [(100, 28_000)]);
    }
}
