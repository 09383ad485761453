//! What a front knows of a lite consumer, and what it tells it.

use std::collections::BTreeSet;

use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite::EVICTED_FIELD;

use super::Client;
use crate::v2::NotifyUnsubscribeLiteCommand;
use crate::v2::telemetry_command::Command;

impl Client {
    /// Notes that the client is a lite consumer.
    pub(crate) fn binds(&self, group: &str, parent: &str) {
        self.state.lock().binding = Some((group.to_owned(), parent.to_owned()));
    }

    pub(crate) fn is_lite_in(&self, group: &str) -> bool {
        let state = self.state.lock();
        state.binding.as_ref().is_some_and(|it| it.0 == group)
    }

    /// Its lite group and parent topic, if a call to this front has named them.
    pub(crate) fn binding(&self) -> Option<(String, String)> {
        self.state.lock().binding.clone()
    }

    /// Makes the client forget the lite topics that these responses report as taken over. If it
    /// cannot be reached, the response to its next complete sync reports them again.
    pub(crate) fn report_evictions<'a>(
        &self,
        responses: impl IntoIterator<Item = &'a RemotingCommand>,
    ) {
        let lists = (responses.into_iter()).filter_map(|it| it.ext_fields.get(EVICTED_FIELD));
        for name in BTreeSet::from_iter(lists.flat_map(|list| list.split(','))) {
            let Some(stream) = self.state.lock().stream.clone() else {
                return;
            };
            let lite_topic = name.to_owned();
            let command = NotifyUnsubscribeLiteCommand { lite_topic };
            drop(stream.send(Command::NotifyUnsubscribeLiteCommand(command)));
        }
    }
}
