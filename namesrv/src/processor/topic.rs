//! Routes (105) and lists of topics (206, 224, 304, 311, 312, 313).

use raftmq_proto::absent;
use raftmq_proto::body::{TopicList, TopicRouteData, to_json};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{GetRouteInfoRequestHeader, GetTopicsByClusterRequestHeader, Header};

use super::{Answer, Failure, Processor};
use crate::route_table::{RouteQuery, RouteTable};

/// Fields of 105 by which a client asks for brokers of its zone only.
const ZONE_MODE: &str = "__ZONE_MODE";
const ZONE_NAME: &str = "__ZONE_NAME";

/// Clients show this remark to people, who search for its words.
const NO_ROUTE_HELP: &str =
    "\nSee https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details.";

impl Processor {
    pub(super) fn route(&self, request: &RemotingCommand, is_alternate: bool) -> Answer {
        let header = GetRouteInfoRequestHeader::decode(&request.ext_fields)?;
        let (wait_s, order, acting_master) = self.setting(|settings| {
            let wait_s = settings.wait_for_service.then_some(settings.wait_seconds);
            (
                wait_s,
                settings.order_message,
                settings.support_acting_master,
            )
        });
        if wait_s.is_some_and(|wait_s| self.started.elapsed().as_secs() < wait_s) {
            return Err(Failure::system_error("name server not ready"));
        }
        let zone_mode = request
            .ext_fields
            .get(ZONE_MODE)
            .is_some_and(|mode| mode.eq_ignore_ascii_case("true"));
        let zone = request
            .ext_fields
            .get(ZONE_NAME)
            .filter(|zone| zone_mode && !zone.trim().is_empty());
        let query = RouteQuery {
            topic: &header.topic,
            acting_master,
            zone,
        };
        let known = request.ext_fields.get(absent::FIELD);
        let known = known.map(|_| self.known_groups.all()).unwrap_or_default();
        // Under one lock, so that a group that leaves or returns is in one of the two.
        let (route, absent) = self.read_routes(|table| {
            let absent = table.absent(known, &header.topic, self.now_ms());
            let mut route = table.route(query);
            if is_alternate {
                let groups = route.iter_mut().flat_map(|it| &mut it.broker_datas);
                table.use_alternates(groups.flat_map(|it| it.broker_addrs.values_mut()));
            }
            (route, absent)
        });
        let Some(mut route) = route.or_else(|| (!absent.is_empty()).then(TopicRouteData::default))
        else {
            return Err(Failure::new(
                response::TOPIC_NOT_EXIST,
                format!(
                    "No topic route info in name server for the topic: {}{NO_ROUTE_HELP}",
                    header.topic
                ),
            ));
        };
        if order {
            route.order_topic_conf = self.admin.order_topic_conf(&header.topic);
        }
        let standard_only = header.accept_standard_json_only == Some(true);
        let mut response = RemotingCommand::success();
        if !absent.is_empty() {
            response =
                response.with_field(absent::FIELD, String::from_utf8_lossy(&to_json(&absent)));
        }
        Ok(response.with_body(route.to_json_for(request.version, standard_only)))
    }

    pub(super) fn all_topics(&self) -> Answer {
        self.list(
            self.setting(|settings| settings.all_topic_list),
            RouteTable::topic_list,
        )
    }

    pub(super) fn topics_by_cluster(&self, request: &RemotingCommand) -> Answer {
        let enabled = self.setting(|settings| settings.topic_list);
        let header = GetTopicsByClusterRequestHeader::decode(&request.ext_fields);
        match (enabled, header) {
            (true, Err(error)) => Err(error.into()),
            (true, Ok(header)) => self.list(true, |table| table.topics_by_cluster(&header.cluster)),
            (false, _) => self.list(false, RouteTable::topic_list),
        }
    }

    pub(super) fn unit_topics(&self, of: fn(&RouteTable) -> TopicList) -> Answer {
        self.list(self.setting(|settings| settings.topic_list), of)
    }

    pub(super) fn system_topics(&self, is_alternate: bool) -> RemotingCommand {
        let list = self.read_routes(|table| {
            let mut list = table.system_topics();
            if is_alternate {
                table.use_alternates(&mut list.broker_addr);
            }
            list
        });
        RemotingCommand::success().with_body(list.to_json())
    }

    fn list(&self, enabled: bool, of: impl FnOnce(&RouteTable) -> TopicList) -> Answer {
        if !enabled {
            return Err(Failure::system_error("disable"));
        }
        let list = of(&self.table.read());
        Ok(RemotingCommand::success().with_body(list.to_json()))
    }
}
