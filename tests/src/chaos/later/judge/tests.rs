//! Made-up stories. Each one breaks one promise, and only the function of that promise may report
//! it.

use super::super::DELAYED;
use super::super::story::{Answer, Delayed, Transaction};
use super::*;

const MS: u64 = 1_000_000;
/// Member clocks were right all the time.
const RIGHT: &[Span] = &[];

fn at(ms: u64) -> Nanos {
    Nanos(ms * MS)
}

fn key(seq: u32) -> Key {
    Key { producer: 1, seq }
}

fn id(seq: u32) -> Id {
    Id {
        key: key(seq),
        tries: 0,
    }
}

fn call(ms: u64, answer: Answer) -> Call {
    Call {
        called: at(ms),
        answered: at(ms + 5),
        answer,
    }
}

fn done(ms: u64) -> Call {
    call(ms, Answer::Done)
}

fn unsure(ms: u64) -> Call {
    call(ms, Answer::Unknown("no answer".to_owned()))
}

fn refused(ms: u64) -> Call {
    call(ms, Answer::Refused("no".to_owned()))
}

fn delayed(seq: u32, call: Call) -> Delayed {
    Delayed {
        id: id(seq),
        topic: DELAYED.to_owned(),
        delay: Duration::from_secs(1),
        call,
        recall: None,
    }
}

fn transaction(seq: u32, half: Call) -> Transaction {
    Transaction {
        key: key(seq),
        half,
        delay: Duration::ZERO,
    }
}

fn end(seq: u32, commits: bool, call: Call) -> End {
    End {
        key: key(seq),
        commits,
        call,
    }
}

fn arrival(seq: u32, topic: &str, ms: u64) -> Arrival {
    Arrival {
        topic: topic.to_owned(),
        queue: 0,
        offset: i64::from(seq),
        physical_offset: 0,
        key: Ok(key(seq)),
        tries: 0,
        intact: true,
        seen: at(ms),
    }
}

/// Messages with a delay that were sent at 1000, and what came of them.
fn delays(calls: impl IntoIterator<Item = Delayed>, arrivals: &[Arrival]) -> Story {
    Story {
        delayed: calls.into_iter().collect(),
        arrivals: arrivals.to_vec(),
        ..Story::default()
    }
}

/// One transaction whose half message was acknowledged at 1000.
fn transacted(ends: &[End], arrivals: &[Arrival]) -> Story {
    Story {
        transactions: vec![transaction(0, done(1000))],
        ends: ends.to_vec(),
        arrivals: arrivals.to_vec(),
        ..Story::default()
    }
}

/// Each finding begins with the name of its promise.
fn kinds(story: &Story, clocks_off: &[Span]) -> Vec<String> {
    let findings = check(story, clocks_off).into_iter();
    findings
        .map(|text| text.split(':').next().unwrap_or_default().to_owned())
        .collect()
}

#[test]
fn what_is_as_it_should_be_is_clean() {
    let delays = delays(
        [
            delayed(0, done(1000)),
            delayed(1, unsure(1000)),
            delayed(2, unsure(1000)),
            delayed(3, refused(1000)),
        ],
        &[arrival(0, DELAYED, 2000), arrival(1, DELAYED, 9000)],
    );
    let commit = end(0, true, done(1100));
    let rollback = end(0, false, done(1100));
    let given_up = arrival(0, GIVEN_UP_TOPIC, 9000);
    for story in [
        delays,
        transacted(&[commit], &[arrival(0, TRANSACTIONS, 1101)]),
        transacted(&[rollback], &[]),
        transacted(&[], std::slice::from_ref(&given_up)),
        // The producer's commit came too late and was refused.
        transacted(&[end(0, true, refused(8990))], &[given_up]),
    ] {
        assert_eq!(check(&story, RIGHT), Vec::<String>::new());
    }
}

#[test]
fn acknowledged_and_nowhere() {
    assert_eq!(
        kinds(&delays([delayed(0, done(1000))], &[]), RIGHT),
        ["missing"]
    );
    // Neither in its topic nor given up; a rollback without an answer may have been done.
    assert_eq!(kinds(&transacted(&[], &[]), RIGHT), ["missing"]);
    assert_eq!(
        kinds(&transacted(&[end(0, true, unsure(1100))], &[]), RIGHT),
        ["missing"]
    );
    assert_eq!(
        kinds(&transacted(&[end(0, false, unsure(1100))], &[]), RIGHT),
        Vec::<String>::new()
    );
    // Committed, and given up all the same.
    let given_up = arrival(0, GIVEN_UP_TOPIC, 9000);
    assert_eq!(
        kinds(&transacted(&[end(0, true, done(1100))], &[given_up]), RIGHT),
        ["missing"]
    );
}

#[test]
fn each_trimmed_message_excuses_one_missing_message() {
    let mut story = delays([delayed(0, done(1000)), delayed(1, done(1000))], &[]);
    story.skipped = 1;
    assert_eq!(kinds(&story, RIGHT), ["missing"; 2]);
    story.skipped = 2;
    assert_eq!(kinds(&story, RIGHT), Vec::<String>::new());
}

#[test]
fn before_it_is_due() {
    let story = delays([delayed(0, done(1000))], &[arrival(0, DELAYED, 1980)]);
    assert_eq!(kinds(&story, RIGHT), ["early"]);
    assert_eq!(
        kinds(&story, &[(at(1500), at(1600))]),
        Vec::<String>::new(),
        "a clock was off"
    );
    assert_eq!(
        kinds(&story, &[(at(1990), at(3000))]),
        ["early"],
        "it was off later"
    );

    // The time of a transaction's message counts from its commit.
    let mut story = transacted(
        &[end(0, true, done(1900))],
        &[arrival(0, TRANSACTIONS, 2100)],
    );
    story.transactions[0].delay = Duration::from_secs(1);
    assert_eq!(kinds(&story, RIGHT), ["early"]);
}

#[test]
fn twice_in_a_queue_or_in_two() {
    let mut other = arrival(0, DELAYED, 2500);
    other.offset += 1;
    let story = delays(
        [delayed(0, unsure(1000))],
        &[arrival(0, DELAYED, 2000), other],
    );
    assert_eq!(kinds(&story, RIGHT), ["twice"]);
    let both = [
        arrival(0, TRANSACTIONS, 9100),
        arrival(0, GIVEN_UP_TOPIC, 9000),
    ];
    let committed_at = |ms| kinds(&transacted(&[end(0, true, done(ms))], &both), RIGHT);
    assert_eq!(committed_at(1100), ["twice"]);
    assert_eq!(committed_at(9050), Vec::<String>::new());
    // A message that a consumer gave back is stored once more.
    let mut again = arrival(0, DELAYED, 5000);
    again.tries = 1;
    let mut given_back = delayed(0, done(3000));
    given_back.id.tries = 1;
    let story = delays(
        [delayed(0, done(1000)), given_back],
        &[arrival(0, DELAYED, 2000), again],
    );
    assert_eq!(kinds(&story, RIGHT), Vec::<String>::new());
}

#[test]
fn while_its_half_message_is_open() {
    let seen = [arrival(0, TRANSACTIONS, 1200)];
    assert_eq!(kinds(&transacted(&[], &seen), RIGHT), ["open"]);
    let late = end(0, true, done(1300));
    assert_eq!(kinds(&transacted(&[late], &seen), RIGHT), ["open"]);
}

#[test]
fn after_a_rollback_or_a_recall() {
    let rollback = end(0, false, done(1100));
    for topic in [TRANSACTIONS, GIVEN_UP_TOPIC] {
        let story = transacted(std::slice::from_ref(&rollback), &[arrival(0, topic, 9000)]);
        assert!(kinds(&story, RIGHT).contains(&"taken back".to_owned()));
    }
    let recalled = |recall: Call, arrivals: &[Arrival]| {
        let mut message = delayed(0, done(1000));
        message.recall = Some(recall);
        kinds(&delays([message], arrivals), RIGHT)
    };
    let came = [arrival(0, DELAYED, 2000)];
    assert_eq!(recalled(done(1100), &came), ["taken back"]);
    assert_eq!(recalled(refused(1100), &[]), ["missing"]);
    for arrivals in [&came[..], &[]] {
        assert_eq!(recalled(unsure(1100), arrivals), Vec::<String>::new());
    }
}

#[test]
fn given_up_too_soon() {
    let story = transacted(&[], &[arrival(0, GIVEN_UP_TOPIC, 2500)]);
    assert_eq!(kinds(&story, RIGHT), ["given up early"]);
}

#[test]
fn refused_elsewhere_damaged_or_never_sent() {
    let came = arrival(0, DELAYED, 2000);
    let damaged = Arrival {
        intact: false,
        ..came.clone()
    };
    let nameless = Arrival {
        key: Err("?".to_owned()),
        ..came.clone()
    };
    let elsewhere = arrival(0, TRANSACTIONS, 2000);
    for (send, arrival) in [
        (refused(1000), came),
        (done(1000), damaged),
        (done(1000), elsewhere),
        (unsure(1000), nameless),
        (unsure(1000), arrival(7, DELAYED, 2000)),
    ] {
        let story = delays([delayed(0, send)], &[arrival]);
        assert_eq!(kinds(&story, RIGHT), ["unknown"], "{story:?}");
    }
}
