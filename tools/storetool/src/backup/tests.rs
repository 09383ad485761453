//! Restores of backups that are assembled from a local store. `tests/compat` has the cases with
//! running groups.

use std::fs;
use std::path::PathBuf;

use bytes::BytesMut;
use raftmq_proto::command::{Command as EntryCommand, Op, Step, Write};
use raftmq_proto::table::{self, LOG_ID};
use raftmq_raft::{Peer, offline};
use raftmq_store::entry::Header;
use raftmq_store::{EntryKind, LogId, NewEntry, Store, StoreOptions};
use tempfile::TempDir;

use super::log_writer::LogWriter;
use super::manifest::{FORMAT, FileWriter, MANIFEST, STATE, reset_dir};
use super::*;
use crate::tests::{record, tool};

const SEGMENT: u64 = 3 << 20;
const PEERS: &str = "n4-127.0.0.1:5004;n5-127.0.0.1:5005";

fn open(root: &Path, member: u64) -> raftmq_store::Result<Store> {
    Store::open(StoreOptions {
        segment_bytes: SEGMENT,
        prepare_ahead: 0,
        ..StoreOptions::new(root, "g", member)
    })
}

struct Fixture {
    original: Store,
    dir: TempDir,
}

impl Fixture {
    /// A store with messages in two segments.
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let original = open(&dir.path().join("original"), 0).unwrap();
        let peer = Peer {
            id: 0,
            host: "original.invalid".to_owned(),
            port: 1,
        };
        let writes = vec![
            Write::put(table::GROUP, table::FEATURE_LEVEL, 2u32.to_be_bytes()),
            Write::put(table::GROUP, LOG_ID, &b"original"[..]),
        ];
        let ops = vec![Op::Step(Step { records: 0, writes })];
        let members = offline::first_membership(&[peer]).unwrap();
        let step = EntryCommand { time_ms: 1, ops }.encode();
        let mut entries = vec![
            (EntryKind::Membership, members.len(), members[..].into()),
            (EntryKind::Data, step.len(), BytesMut::from(&step[..])),
        ];
        let message = |offset| record("T", 0, offset, &vec![7; 900_000]);
        entries.extend((0..5).map(|offset| (EntryKind::Data, 0, message(offset))));
        let entries = (0..).zip(entries);
        let entries = entries.map(|(index, (kind, command, body))| NewEntry::Fresh {
            id: LogId::new(1, index),
            kind,
            command_len: command as u32,
            body,
        });
        original.log.append(entries, Box::new(drop)).unwrap();
        let entries = original.log.read(0, 7, None).unwrap();
        original.state.apply(&entries).unwrap();
        Fixture { original, dir }
    }

    fn backup(&self, id: &str) -> PathBuf {
        let (dir, log) = (self.dir.path().join(id), &self.original.log);
        let checkpoint = self.dir.path().join(format!("{id}.checkpoint"));
        let files = self.original.state.checkpoint(&checkpoint).unwrap().files;
        reset_dir(&dir.join(STATE)).unwrap();
        let state = files.iter().map(|(name, _)| {
            let mut file = FileWriter::create(&dir, Path::new(STATE).join(name)).unwrap();
            file.write(&fs::read(checkpoint.join(name)).unwrap())
                .unwrap();
            file.finish().unwrap()
        });
        let mut writer = LogWriter::new(&dir, log.base(), SEGMENT).unwrap();
        while writer.end() < log.end_position() {
            let chunk = log.raw(writer.end(), 1000, u64::MAX).unwrap();
            assert!(writer.push(&chunk[..chunk.len() - 1]).is_err());
            writer.push(&chunk).unwrap();
            assert!(writer.push(&chunk).is_err(), "a repeated chunk");
        }
        let trimmed = 3 * (log.base().position / SEGMENT);
        assert_eq!(writer.messages, 5 - trimmed);
        let manifest = Manifest {
            format: FORMAT,
            id: id.to_owned(),
            started_ms: 1,
            group: "g".to_owned(),
            confirmed: true,
            segment_bytes: SEGMENT,
            log_start: log.base().position,
            trimmed: log.base().prev.map(|id| (id.term, id.index)),
            last: (1, 6),
            state: state.collect(),
            log: writer.flush().unwrap().to_vec(),
        };
        manifest.write(&dir).unwrap();
        dir
    }

    fn restore(&self, backup: &Path, name: &str, member: u64, more: &str) -> anyhow::Result<Store> {
        let (root, conf) = (self.dir.path().join(name), self.dir.path().join("conf"));
        let text = format!(
            "brokerName=g\nbrokerIP1=127.0.0.1\nenableDLegerCommitLog=true\ndLegerGroup=g\n\
             dLegerPeers={PEERS}\ndLegerSelfId=n{member}\nmaxMessageSize=65536\n\
             mappedFileSizeCommitLog={SEGMENT}\nstorePathRootDir={}\n{more}",
            root.display()
        );
        fs::write(&conf, text).unwrap();
        tool(&format!(
            "restore --from {} -c {}",
            backup.display(),
            conf.display()
        ))
        .0?;
        assert_eq!(
            std::os::unix::fs::MetadataExt::mode(&root.metadata()?) & 0o077,
            0
        );
        let (verified, report) = tool(&format!("verify {}", root.display()));
        assert!(verified.unwrap(), "{report}");
        Ok(open(&root, member)?)
    }
}

/// Genesis, log ID and the CRC of the last entry, which covers the whole log.
fn identity(store: &Store) -> (u32, Vec<u8>, u32) {
    let next = store.log.next_index();
    let last = &store.log.read(next - 1, next, None).unwrap()[0];
    let log_id = store.state.row(table::GROUP, LOG_ID).unwrap().unwrap();
    let crc = Header::decode(&last.raw).unwrap().crc;
    (store.log.genesis().unwrap(), log_id, crc)
}

#[test]
fn only_members_of_the_same_restore_share_an_identity() {
    for trimmed in [false, true] {
        let fixture = Fixture::new();
        let original = &fixture.original;
        if trimmed {
            original.log.set_committed(6);
            assert!(original.log.purge(5).unwrap() > 0);
        }
        let (backup, later) = (fixture.backup("a"), fixture.backup("b"));
        let first = fixture.restore(&backup, "first", 4, "").unwrap();
        let second = fixture.restore(&backup, "second", 5, "").unwrap();
        assert_eq!(identity(&first), identity(&second));
        let moved = "dLegerPeers=n4-127.0.0.1:6004";
        let elsewhere = fixture.restore(&backup, "elsewhere", 4, moved).unwrap();
        let later = fixture.restore(&later, "later", 4, "").unwrap();
        for other in [original, &elsewhere, &later] {
            let (ours, theirs) = (identity(&first), identity(other));
            assert!(ours.0 != theirs.0 && ours.1 != theirs.1);
        }

        let unit = original.state.units("T", 0, 4, 1).unwrap()[0];
        assert_eq!(first.state.units("T", 0, 4, 1).unwrap(), [unit]);
        assert!(first.state.record(&unit).unwrap() == original.state.record(&unit).unwrap());
        let log = &first.log;
        let entries = log.read(log.first_index(), log.next_index(), None).unwrap();
        let memberships = entries.iter().filter(|of| of.kind == EntryKind::Membership);
        let members = memberships.flat_map(|entry| offline::members(entry.body()).unwrap());
        let addresses = members.map(|member| member.address);
        let valid: Vec<_> = addresses.filter(|of| !of.starts_with('<')).collect();
        assert_eq!(valid, ["127.0.0.1:5004", "127.0.0.1:5005"]);
    }
}

#[test]
fn corruption_is_detected_and_leaves_no_usable_store() {
    let fixture = Fixture::new();
    let backup = fixture.backup("a");
    let verify = || tool(&format!("verify-backup {}", backup.display()));
    let assert_rejected = |path: &Path| {
        let (name, (result, report)) = (path.to_str().unwrap(), verify());
        assert!(
            !result.unwrap() && report.contains(name),
            "{name}: {report}"
        );
        let error = fixture.restore(&backup, "new", 4, "").unwrap_err();
        assert!(format!("{error:#}").contains(name), "{name}: {error:#}");
        let root = fixture.dir.path().join("new");
        if root.exists() {
            let error = open(&root, 4).unwrap_err().to_string();
            assert!(error.contains("not finished"), "{error}");
        }
    };
    let manifest = Manifest::read(&backup).unwrap();
    let files = manifest.files().map(|file| backup.join(&file.path));
    for path in files.chain([backup.join(MANIFEST)]) {
        let intact = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert_rejected(&path);
        let mut variants = vec![[&intact[..], b"\n"].concat()];
        if let Some((_, truncated)) = intact.split_last() {
            let mut altered = intact.clone();
            altered[intact.len() / 2] ^= 1;
            variants.extend([truncated.to_vec(), altered]);
        }
        for bytes in variants {
            fs::write(&path, bytes).unwrap();
            assert_rejected(&path);
        }
        fs::write(&path, intact).unwrap();
    }
    for extra in ["extra", "log/extra", "state/000099.sst"].map(|name| backup.join(name)) {
        fs::write(&extra, b"").unwrap();
        assert_rejected(&extra);
        fs::remove_file(extra).unwrap();
    }
    assert!(verify().0.unwrap());
    fixture.restore(&backup, "new", 4, "").unwrap();

    let intact = fs::read(backup.join(MANIFEST)).unwrap();
    for at in 0..intact.len() {
        let mut altered = intact.clone();
        altered[at] ^= 1;
        fs::write(backup.join(MANIFEST), altered).unwrap();
        assert!(Manifest::read(&backup).is_err(), "byte {at}");
    }
}

#[test]
fn unsuitable_targets_are_rejected() {
    let fixture = Fixture::new();
    let backup = fixture.backup("a");
    let before = identity(&fixture.restore(&backup, "used", 4, "").unwrap());
    let used = fixture.dir.path().join("used");
    let its_log = format!("storePathCommitLog={}/commitlog", used.display());
    for (name, more, expected) in [
        ("used", "", "needs an empty directory"),
        ("new", &*its_log, "needs an empty directory"),
        ("new", "mappedFileSizeCommitLog=4194304", "must be 3145728"),
        ("a/new", "", "inside the backup"),
    ] {
        let error = fixture.restore(&backup, name, 4, more).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
    assert_eq!(identity(&open(&used, 4).unwrap()), before);
    assert!(!fixture.dir.path().join("new").exists());
}
