//! Operators move a consumer group back or forward, and topics are deleted and created again. Running consumers follow, and what they
//! still save at their old place changes nothing.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};

const UPDATE_CONSUMER_OFFSET: i32 = 15;
const DELETE_TOPIC: i32 = 215;
const RESET_OFFSET: i32 = 222;
const CLONE_OFFSET: i32 = 314;
const TOPIC: &str = "Rewound";
const GROUP: &str = "RewoundGroup";
const STORED: i64 = 60;
/// The answer to a pull whose consumer has to go on at another offset.
const OFFSET_MOVED: i32 = 21;

/// A cluster with messages in one queue, of which a group has consumed nearly all.
struct Rewound(Cluster);

impl Rewound {
    fn start() -> Result<Rewound> {
        let mut cluster = Cluster::start(Options::default())?;
        cluster.create_topic(TOPIC, 1)?;
        let rewound = Rewound(cluster);
        rewound.fill(STORED)?;
        let mut member = rewound.member(0)?;
        calls::pull(&mut member, GROUP, TOPIC, 0, 0, Duration::ZERO)?;
        calls::update_offset(&mut member, GROUP, TOPIC, 0, STORED - 1)?;
        Ok(rewound)
    }

    fn member(&self, index: usize) -> Result<Connection> {
        Connection::open(&self.0.members[index].address())
    }

    fn fill(&self, count: i64) -> Result<()> {
        let mut member = self.member(0)?;
        for number in 0..count {
            let body = format!("m{number}");
            calls::send(
                &mut member,
                &calls::send_request(TOPIC, 0, "", body.as_bytes()),
            )?;
        }
        Ok(())
    }

    fn require_offset(&self, member: usize, group: &str, wanted: i64) -> Result<()> {
        let found = calls::query_offset(&mut self.member(member)?, group, TOPIC, 0)?;
        ensure!(
            found == Some(wanted),
            "{group} is at {found:?}, not {wanted}"
        );
        Ok(())
    }

    /// A consumer that is at `from` is sent to `to`, reads there, and then its saves count again.
    fn follow(&self, member: usize, from: i64, to: i64) -> Result<()> {
        let mut connection = self.member(member)?;
        calls::update_offset(&mut connection, GROUP, TOPIC, 0, from)?;
        self.require_offset(member, GROUP, to)?;
        let pulled = calls::pull(&mut connection, GROUP, TOPIC, 0, from, Duration::ZERO)?;
        let told = (pulled.code, pulled.next);
        ensure!(
            told == (OFFSET_MOVED, to),
            "a pull from {from} is told {told:?}"
        );
        let pulled = calls::pull(&mut connection, GROUP, TOPIC, 0, to, Duration::ZERO)?;
        ensure!(
            pulled.code == 0 || to == pulled.max,
            "nothing at {to}: {}",
            pulled.code
        );
        let next = pulled.max.min(to + 1);
        wait_ok(
            "saves to count again",
            Duration::from_secs(10),
            Duration::from_millis(50),
            || {
                calls::update_offset(&mut connection, GROUP, TOPIC, 0, next)?;
                self.require_offset(member, GROUP, next)
            },
        )
    }
}

fn reset_request(timestamp: i64) -> Request {
    Request::new(RESET_OFFSET)
        .field("topic", TOPIC)
        .field("group", GROUP)
        .field("timestamp", timestamp)
        .field("isForce", true)
}

/// Back to an offset, with the leader killed before the consumer has come there; then to the end and to the beginning by time.
#[test]
fn a_group_goes_where_it_is_sent() -> Result<()> {
    let mut rewound = Rewound::start()?;
    let request = reset_request(0).field("queueId", 0).field("offset", 10);
    calls::call(&mut rewound.member(1)?, &request)?;
    rewound.require_offset(2, GROUP, 10)?;

    let leader = rewound.0.wait_leader()?;
    rewound.0.kill(leader)?;
    let next = rewound.0.wait_leader()?;
    rewound.follow(next, STORED, 10)?;
    rewound.0.start_member(leader)?;
    rewound.0.wait_member(leader)?;

    calls::call(&mut rewound.member(leader)?, &reset_request(-1))?;
    rewound.follow(leader, 20, STORED)?;
    calls::call(&mut rewound.member(next)?, &reset_request(1))?;
    rewound.follow(next, STORED, 0)?;

    let beyond = reset_request(0).field("queueId", 0).field("offset", 1000);
    let refused = rewound.member(0)?.call(&beyond, calls::PATIENCE)?;
    ensure!(
        refused.code == 1,
        "offset 1000 was answered {}",
        refused.code
    );
    rewound.0.passed()
}

/// Tools of older releases name an offset with the same request by which consumers save theirs.
#[test]
fn a_tool_means_the_offset_that_it_names_and_a_late_consumer_does_not_go_back() -> Result<()> {
    let mut rewound = Rewound::start()?;
    let save = |offset: i64| {
        Request::new(UPDATE_CONSUMER_OFFSET)
            .field("consumerGroup", GROUP)
            .field("topic", TOPIC)
            .field("queueId", 0)
            .field("commitOffset", offset)
    };
    // A client that has sent heartbeats for the group counts as its consumer, at any member: it is no tool, and as one of
    // two consumers that has never pulled the queue, its save does not move the group back.
    for index in 0..3 {
        let mut other = rewound.member(index)?;
        calls::call(&mut other, &calls::heartbeat_request("other", GROUP, TOPIC))?;
        let mut consumer = rewound.member(index)?;
        calls::call(
            &mut consumer,
            &calls::heartbeat_request("consumer", GROUP, TOPIC),
        )?;
        calls::call(&mut consumer, &save(5))?;
        rewound.require_offset(index, GROUP, STORED - 1)?;
    }
    calls::call(&mut rewound.member(1)?, &save(9))?;
    rewound.require_offset(0, GROUP, 9)?;
    // The last offset that a tool names counts, even if no consumer has noticed the first.
    calls::call(&mut rewound.member(1)?, &save(12))?;
    calls::call(&mut rewound.member(1)?, &save(5))?;
    rewound.follow(2, STORED, 5)?;

    let other = "RewoundOther";
    calls::pull(&mut rewound.member(0)?, other, TOPIC, 0, 0, Duration::ZERO)?;
    let clone = Request::new(CLONE_OFFSET)
        .field("srcGroup", GROUP)
        .field("destGroup", other)
        .field("topic", TOPIC);
    calls::call(&mut rewound.member(0)?, &clone)?;
    rewound.require_offset(0, other, 6)?;
    rewound.0.passed()
}

/// The new topic is new for every group, whatever consumers remember of the old one.
#[test]
fn a_topic_that_is_made_again_is_read_from_its_beginning() -> Result<()> {
    let mut rewound = Rewound::start()?;
    let delete = Request::new(DELETE_TOPIC).field("topic", TOPIC);
    calls::call(&mut rewound.member(0)?, &delete)?;
    rewound.0.create_topic(TOPIC, 1)?;
    rewound.fill(STORED + 20)?;
    rewound.follow(1, STORED, 0)?;
    rewound.0.passed()
}
