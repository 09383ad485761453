//! What is known about a broker group, and how it has changed. Pure.
//!
//! Invariant: a figure that was not measured is `None`, never 0 or an earlier value.

use std::collections::{BTreeMap, VecDeque};

use raftmq_proto::body::GroupMember;
use serde::Serialize;
use serde_json::{Value, json};

use crate::http::Failure;

const HISTORY_MS: i64 = 3_600_000;
const SAMPLES_MAX: usize = 3600;
const EVENTS_MAX: usize = 100;

/// A member's runtime information.
pub(super) type Runtime = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Change {
    /// The first leader that the console has seen.
    Leads,
    Elected,
    NoLeader,
    Down,
    Up,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    timestamp: i64,
    change: Change,
    member: Option<u64>,
    term: Option<u64>,
}

/// The leader's counters at one time.
struct Counters {
    at_ms: i64,
    /// Member and start time: counters of different processes cannot be subtracted.
    process: (Option<u64>, Option<u64>),
    stored: Option<u64>,
    delivered: Option<u64>,
    loop_percent: Option<u64>,
}

/// Time, and messages per second that were stored and delivered.
type Sample = (i64, Option<f64>, Option<f64>);

#[derive(Default)]
pub(super) struct GroupState {
    pub(super) cluster: String,
    pub(super) failure: Option<Failure>,
    members: Vec<GroupMember>,
    disks: BTreeMap<u64, f64>,
    /// What is wrong with each member, in its own words.
    troubles: BTreeMap<u64, String>,
    counters: Option<Counters>,
    samples: VecDeque<Sample>,
    events: VecDeque<Event>,
}

impl GroupState {
    pub(super) fn is_measured(&self) -> bool {
        self.failure.is_some() || !self.members.is_empty()
    }

    /// ID and term. A deposed leader may still claim an older term.
    fn leader(&self) -> Option<(u64, Option<u64>)> {
        let leaders = self.members.iter().filter(|it| it.role == "leader");
        leaders.max_by_key(|it| it.term).map(|it| (it.id, it.term))
    }

    pub(super) fn set_members(&mut self, status: Result<Vec<GroupMember>, Failure>, now_ms: i64) {
        let (led, before) = (self.leader(), std::mem::take(&mut self.members));
        self.failure = status.as_ref().err().cloned();
        if let Some(denial) = self.failure.take_if(|it| it.is_denied()) {
            // A user who has lost the permission must not see what was collected.
            *self = GroupState {
                cluster: std::mem::take(&mut self.cluster),
                failure: Some(denial),
                ..GroupState::default()
            };
            return;
        }
        self.members = status.unwrap_or_else(|_| before.iter().map(unreachable).collect());
        let mut changes = Vec::new();
        for member in &self.members {
            let earlier = before.iter().find(|it| it.id == member.id);
            if earlier.is_some_and(|it| it.answers != member.answers) {
                let change = [Change::Down, Change::Up][usize::from(member.answers)];
                changes.push((change, Some(member.id), None));
            }
        }
        match self.leader() {
            leader if leader == led => {}
            Some((id, term)) if before.is_empty() => changes.push((Change::Leads, Some(id), term)),
            Some((id, term)) => changes.push((Change::Elected, Some(id), term)),
            None => changes.push((Change::NoLeader, None, None)),
        }
        for (change, member, term) in changes {
            self.events.push_front(Event {
                timestamp: now_ms,
                change,
                member,
                term,
            });
        }
        self.events.truncate(EVENTS_MAX);
    }

    pub(super) fn set_runtimes(&mut self, runtimes: &[Runtime], now_ms: i64) {
        let disk = |it: &Runtime| {
            let ratio = number::<f64>(it, "commitLogDiskRatio").filter(|ratio| *ratio >= 0.0);
            number(it, "raftMemberId").zip(ratio)
        };
        self.disks = runtimes.iter().filter_map(disk).collect();
        let trouble = |(key, report): (&String, &String)| {
            let id: u64 = key.strip_prefix("raftTrouble.n")?.parse().ok()?;
            let (_cause, text) = report.split_once(": ")?;
            Some((id, text.to_owned()))
        };
        self.troubles = runtimes.iter().flatten().filter_map(trouble).collect();
        // A leader with two addresses reports its counters at one, and zeros at the other.
        let leaders = runtimes.iter();
        let leaders = leaders.filter(|it| number(it, "brokerActive") == Some(true));
        let counters = leaders.map(|it| Counters {
            at_ms: now_ms,
            process: (number(it, "raftMemberId"), number(it, "bootTimestamp")),
            stored: number(it, "putMessageTimesTotal"),
            delivered: number(it, "msgGetTotalTodayNow"),
            loop_percent: number(it, "eventLoopBusyPercent"),
        });
        let now = counters.max_by_key(|it| (it.stored, it.delivered));
        let both = self.counters.as_ref().zip(now.as_ref());
        let both = both.filter(|(then, now)| then.process == now.process && then.at_ms < now.at_ms);
        let rate = |of: fn(&Counters) -> Option<u64>| {
            let (then, now) = both?;
            let count = of(now)?.checked_sub(of(then)?)?;
            Some((count as f64 * 10_000.0 / (now.at_ms - then.at_ms) as f64).round() / 10.0)
        };
        let sample = (now_ms, rate(|it| it.stored), rate(|it| it.delivered));
        self.samples.push_back(sample);
        self.counters = now;
        let is_old = |it: &Sample| it.0 < now_ms - HISTORY_MS;
        while self.samples.len() > SAMPLES_MAX || self.samples.front().is_some_and(is_old) {
            self.samples.pop_front();
        }
    }

    pub(super) fn to_json(&self, name: &str) -> Value {
        let member = |member: &GroupMember| {
            let mut value = json!(member);
            let disk = self.disks.get(&member.id).filter(|_| member.answers);
            value["diskRatio"] = json!(disk);
            value["trouble"] = json!(self.troubles.get(&member.id));
            value["flushedPosition"] = json!(member.flushed_position.map(|it| it.to_string()));
            value
        };
        let rates = self.samples.back().filter(|_| self.leader().is_some());
        json!({
            "name": name,
            "cluster": self.cluster,
            "error": self.failure.as_ref().map(|it| &it.text),
            "leader": self.leader().map(|(id, _)| id),
            "term": self.members.iter().filter_map(|it| it.term).max(),
            "members": self.members.iter().map(member).collect::<Value>(),
            "inTps": rates.and_then(|it| it.1),
            "outTps": rates.and_then(|it| it.2),
            "eventLoopBusyPercent": rates.and(self.counters.as_ref()).and_then(|it| it.loop_percent),
            "events": self.events,
        })
    }

    pub(super) fn history(&self, since_ms: i64) -> Value {
        let samples = self.samples.iter().filter(|it| it.0 >= since_ms);
        samples.map(|sample| json!(sample)).collect()
    }
}

fn unreachable(member: &GroupMember) -> GroupMember {
    GroupMember {
        id: member.id,
        address: member.address.clone(),
        role: member.role.replace("leader", "voter"),
        ..GroupMember::default()
    }
}

fn number<T: std::str::FromStr>(runtime: &Runtime, key: &str) -> Option<T> {
    runtime.get(key)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    /// `L` leads, `f` follows, `x` is down.
    fn members(roles: &str, term: u64) -> Result<Vec<GroupMember>, Failure> {
        let member = |(id, role)| GroupMember {
            id,
            role: if role == 'L' { "leader" } else { "voter" }.to_owned(),
            answers: role != 'x',
            term: (role != 'x').then_some(term),
            applied_index: (role != 'x').then_some(7),
            ..GroupMember::default()
        };
        Ok((0..).zip(roles.chars()).map(member).collect())
    }

    fn leader(member: u64, stored: u64) -> Runtime {
        let values = [
            ("brokerActive", "true".to_owned()),
            ("raftMemberId", member.to_string()),
            ("putMessageTimesTotal", stored.to_string()),
        ];
        values.map(|(key, value)| (key.to_owned(), value)).into()
    }

    #[test]
    fn the_timeline_has_each_change_once() {
        let mut state = GroupState::default();
        for (roles, term) in [("Lff", 1), ("Lff", 1), ("xff", 1), ("xLf", 2), ("fLf", 2)] {
            state.set_members(members(roles, term), 0);
        }
        let events: Vec<_> = state
            .events
            .iter()
            .map(|it| (it.change, it.member))
            .collect();
        let expected = [
            (Change::Up, Some(0)),
            (Change::Elected, Some(1)),
            (Change::NoLeader, None),
            (Change::Down, Some(0)),
            (Change::Leads, Some(0)),
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn an_unreachable_group_keeps_its_names_and_no_figures() {
        let mut state = GroupState::default();
        state.set_members(members("Lff", 1), 0);
        state.set_members(Err(Failure::upstream("refused")), 1);
        let shown = state.to_json("g");
        assert_eq!(shown["members"][2]["id"], 2);
        assert!(shown["members"][0]["appliedIndex"].is_null() && shown["leader"].is_null());
        state.set_members(Err(Failure::new(StatusCode::FORBIDDEN, "denied")), 2);
        assert!(state.members.is_empty() && state.events.is_empty());
    }

    #[test]
    fn a_member_has_its_trouble_while_it_reports_it() {
        let mut state = GroupState::default();
        state.set_members(members("Lxf", 1), 0);
        for (text, shown) in [
            (Some("blocked: frozen"), json!("frozen")),
            (None, Value::Null),
        ] {
            let mut runtime = leader(0, 0);
            runtime.extend(text.map(|it| ("raftTrouble.n1".to_owned(), it.to_owned())));
            state.set_runtimes(&[runtime], 0);
            let members = &state.to_json("g")["members"];
            assert!(members[0]["trouble"].is_null());
            assert_eq!(members[1]["trouble"], shown);
        }
    }

    #[test]
    fn the_load_of_the_event_loop_is_shown_while_there_is_a_leader() {
        let (mut state, mut runtime) = (GroupState::default(), leader(0, 0));
        runtime.extend([("eventLoopBusyPercent".to_owned(), "42".to_owned())]);
        state.set_runtimes(&[runtime], 0);
        for (roles, shown) in [("Lff", json!(42)), ("fff", Value::Null)] {
            state.set_members(members(roles, 1), 0);
            assert_eq!(state.to_json("g")["eventLoopBusyPercent"], shown);
        }
    }

    #[test]
    fn rates_have_gaps_where_counters_cannot_be_compared() {
        let mut state = GroupState::default();
        let runtimes = [
            vec![leader(0, 100)],
            vec![leader(0, 0), leader(0, 150)],
            vec![leader(1, 900)],
            vec![],
            vec![leader(1, 950)],
            vec![leader(1, 950)],
        ];
        for (second, runtimes) in (0..).zip(runtimes) {
            state.set_runtimes(&runtimes, second * 1000);
        }
        let rates: Vec<_> = state.samples.iter().map(|it| it.1).collect();
        assert_eq!(rates, [None, Some(50.0), None, None, None, Some(0.0)]);
    }
}
