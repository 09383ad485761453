//! The pure parts. `tests/archive/backup.rs` runs the service.

use proptest::prelude::*;

use super::checkpoints::is_due;
use super::log::is_row_due;
use super::*;

const SERIES: Series = Series { term: 2, index: 5 };
const TAKEN_OVER: Series = Series {
    term: 1 << 32,
    index: 4,
};

fn log(series: Series, start: u64, end: u64) -> Object {
    Object::Log(LogObject {
        series,
        start,
        end,
        time_ms: end as i64 * 1000,
        window_seconds: 1000,
        term: series.term,
    })
}

fn id(series: Series, number: u64) -> CheckpointId {
    let term = series.term;
    CheckpointId {
        series,
        term,
        number,
    }
}

/// A manifest and its part. Its number is its end, and its time that many seconds.
fn checkpoint(series: Series, start: u64, end: u64) -> [Object; 2] {
    let manifest = Checkpoint {
        id: id(series, end),
        parts: 1,
        start,
        end,
        ready: end + 5,
        time_ms: end as i64 * 1000,
    };
    [Object::Manifest(manifest), Object::Part(manifest.id, 0)]
}

fn seconds(catalog: &Catalog) -> Vec<(i64, i64)> {
    let spans = catalog.spans().into_iter();
    spans
        .map(|it| (it.from_ms / 1000, it.to_ms / 1000))
        .collect()
}

#[test]
fn names_are_frozen_and_others_are_ignored() {
    let [manifest, part] = checkpoint(SERIES, 0, 7);
    for (object, name) in [
        (
            log(SERIES, 3, 9),
            "ab/backup/2-5/log/00000000000000000003-9-9000-1000-2",
        ),
        (part, "ab/backup/2-5/state/2-7-0"),
        (manifest, "ab/backup/2-5/manifest/2-7-1-0-7-12-7000"),
    ] {
        assert_eq!(object.name("ab"), name);
        assert_eq!(Object::of_name("ab", name), Some(object));
        for other in [
            format!("{name}.bak"),
            format!("{name}-1"),
            format!("x/{name}"),
        ] {
            assert_eq!(Object::of_name("ab", &other), None);
        }
    }
}

#[test]
fn only_complete_checkpoints_with_their_log_are_restorable() {
    let mut objects = vec![log(SERIES, 0, 10), log(SERIES, 8, 20), log(SERIES, 30, 50)];
    objects.extend(checkpoint(SERIES, 0, 5));
    objects.extend(checkpoint(SERIES, 10, 35));
    objects.push(checkpoint(SERIES, 30, 38)[0]);
    objects.extend(checkpoint(SERIES, 30, 40));
    objects.extend(checkpoint(SERIES, 30, 60));
    let catalog = Catalog::new(objects.clone());
    assert_eq!(seconds(&catalog), [(5, 20), (40, 50)]);
    assert_eq!(catalog.hole(SERIES, 0..50), Some(20..30));
    assert_eq!(catalog.hole(SERIES, 30..55), Some(50..55));
    let live = catalog.live(SERIES, 50);
    assert_eq!(live.iter().map(|it| it.end).collect::<Vec<_>>(), [40, 60]);
    assert_eq!(
        Vec::from_iter(catalog.missing("p")),
        ["p/backup/2-5/state/2-38-0"]
    );

    // The packs of times before the window are gone.
    objects.extend([50, 60, 70].map(|start| log(SERIES, start, start + 10)));
    objects.push(log(SERIES, 80, 1045));
    let catalog = Catalog::new(objects);
    assert_eq!(seconds(&catalog), [(45, 1045)]);
    assert!(
        catalog
            .missing("p")
            .contains("p/backup/2-5/log from position 20 to 30")
    );
    let span = &catalog.spans()[0];
    let chosen = [40, 65, 66].map(|stop| span.checkpoint_for(stop).end);
    assert_eq!(chosen, [40, 40, 60]);
}

#[test]
fn garbage_is_what_an_old_checkpoint_supersedes() {
    let (first, second) = (checkpoint(SERIES, 0, 15), checkpoint(SERIES, 10, 25));
    let contained = log(SERIES, 10, 12);
    let unfinished = Object::Part(id(SERIES, 20), 0);
    let mut objects = vec![
        log(SERIES, 0, 10),
        log(SERIES, 10, 30),
        contained,
        unfinished,
    ];
    objects.extend(first.into_iter().chain(second));
    // Its log has not arrived.
    objects.extend(checkpoint(SERIES, 20, 40));
    let former = objects.clone();
    objects.push(log(TAKEN_OVER, 0, 70));
    objects.extend(checkpoint(TAKEN_OVER, 0, 60));
    let catalog = Catalog::new(objects);

    let own = id(SERIES, 99);
    assert_eq!(catalog.garbage(own, 24_999), [unfinished, contained]);
    let successor = CheckpointId { term: 3, ..own };
    assert_eq!(catalog.garbage(successor, 24_999), [contained]);
    let superseded = [
        first[0],
        first[1],
        unfinished,
        log(SERIES, 0, 10),
        contained,
    ];
    assert_eq!(catalog.garbage(successor, i64::MAX), superseded);
    let all = catalog.garbage(id(TAKEN_OVER, 99), 60_000);
    assert!(all.len() == former.len() && former.iter().all(|it| all.contains(it)));
}

#[test]
fn a_corrected_clock_changes_neither_the_range_nor_the_garbage() {
    let retime = |object, seconds: i64| match object {
        Object::Log(it) => Object::Log(LogObject {
            time_ms: seconds * 1000,
            ..it
        }),
        Object::Manifest(it) => Object::Manifest(Checkpoint {
            time_ms: seconds * 1000,
            ..it
        }),
        part => part,
    };
    for wrong in [1, 1_000_000] {
        let mut objects = vec![log(SERIES, 0, 100), log(SERIES, 200, 300)];
        objects.extend(checkpoint(SERIES, 0, 50));
        objects.push(retime(log(SERIES, 100, 200), wrong));
        objects.extend(checkpoint(SERIES, 100, 150).map(|it| retime(it, wrong)));
        objects.extend(checkpoint(SERIES, 100, 250));
        let catalog = Catalog::new(objects);
        assert_eq!(seconds(&catalog), [(50, 300)]);
        assert_eq!(catalog.garbage(id(SERIES, 999), 40_000), []);
        assert_eq!(catalog.garbage(id(SERIES, 999), 250_000).len(), 5);
    }
}

#[test]
fn an_idle_group_comes_to_rest() {
    let segment = 1 << 30;
    assert!(!is_row_due(1000, 1100, segment));
    assert!(is_row_due(1000, 1 << 20, segment) && is_row_due(segment - 1, segment, segment));
    let Object::Manifest(last) = checkpoint(SERIES, 0, 10)[0] else {
        unreachable!()
    };
    let row = BackupRow {
        window_seconds: 400,
        ..BackupRow::default()
    };
    assert!(is_due(Some(&last), &row, 11, 110_000, false));
    assert!(!is_due(Some(&last), &row, 11, 109_999, false));
    assert!(!is_due(Some(&last), &row, 10, i64::MAX, false));
    // A full disk postpones all but the first.
    assert!(!is_due(Some(&last), &row, 11, 110_000, true) && is_due(None, &row, 0, 0, true));
}

proptest! {
    #[test]
    fn any_bytes_and_names(
        bytes in any::<Vec<u8>>(),
        name in "p/backup/1-2/(log|manifest)/[0-9-]{0,60}",
    ) {
        drop(format::decode(&[b"RMQBACK1", &bytes[..]].concat().into()));
        drop(format::entries([b"RMQ1", &bytes[..]].concat().into()));
        let catalog = Catalog::new(Object::of_name("p", &name));
        prop_assert!(catalog.spans().is_empty());
    }

    /// Leaders decide on different parts of the uploads, and all their deletions take effect.
    #[test]
    fn late_deletions_keep_the_window(
        ranges in prop::collection::vec((0u64..40, 1u64..20), 1..12),
        ends in prop::collection::btree_set(1u64..50, 1..5),
        views in prop::collection::vec(any::<u32>(), 1..4),
        horizon in 0i64..50,
    ) {
        let ranges = ranges.iter().map(|(at, size)| log(SERIES, *at, at + size));
        let mut objects: Vec<_> = ranges.collect();
        objects.extend(ends.iter().flat_map(|end| checkpoint(SERIES, end / 2, *end)));
        let next = CheckpointId { term: 3, ..id(SERIES, 0) };
        let mut left = objects.clone();
        for view in views.into_iter().chain([u32::MAX]) {
            let seen = objects.iter().enumerate().filter(|(nth, _)| view >> nth & 1 == 1);
            let mut seen: Vec<_> = seen.map(|it| *it.1).collect();
            // A listing has each name once.
            seen.sort_by_key(|it| it.name(""));
            seen.dedup();
            let garbage = Catalog::new(seen).garbage(next, horizon * 1000);
            left.retain(|it| !garbage.contains(it));
        }
        let (before, after) = (seconds(&Catalog::new(objects)), seconds(&Catalog::new(left)));
        for time in horizon..60 {
            let has = |spans: &[(i64, i64)]| spans.iter().any(|it| (it.0..=it.1).contains(&time));
            prop_assert_eq!(has(&before), has(&after), "at {} s", time);
        }
    }
}
