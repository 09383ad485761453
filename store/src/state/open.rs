//! Opening the state database: its settings, its rows, and whether it fits the log.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use raftmq_proto::{body, table};
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, ErrorKind, IteratorMode, Options,
};

use crate::entry::u32_at;
use crate::error::{Error, Result};
use crate::log::CommitLog;

use super::block;
use super::database::Database;
use super::keys::{self, KeyIndex};
use super::queue::Queue;
use super::rows::{self, Key, Meta};
use super::tables::{Tables, TopicQueues, entry};

/// File in the database's folder that says that it was found damaged, and how.
const DAMAGED: &str = "damaged";

/// Opens the state database of a log, and reads the part of it that is kept in memory.
pub(super) fn open(path: &Path, log: &CommitLog) -> Result<(Database, Tables, KeyIndex)> {
    std::fs::create_dir_all(path).map_err(Error::io("create", path))?;
    if let Ok(what) = std::fs::read_to_string(path.join(DAMAGED)) {
        return Err(damaged(path, what.trim().to_owned()));
    }
    let mut table = table_options();
    table.set_block_cache(&BLOCK_CACHE);
    let db = Database::open(|| {
        DB::open_cf_descriptors(&options(&table), path, families(&table))
            .map_err(|error| failure(path, error))
    })?;
    let mut tables = load(&db, path)?;
    check_log(&tables, log, path)?;
    // With a full disk, segments may have been removed although the database had no room to store
    // the trim. So the trim is repeated here.
    tables.trim_to(log.base().position);
    let keys = KeyIndex::open(&db, path, log)?;
    Ok((db, tables, keys))
}

fn families(table: &BlockBasedOptions) -> [ColumnFamilyDescriptor; 2] {
    [
        ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, options(table)),
        ColumnFamilyDescriptor::new(keys::FAMILY, keys_options(table)),
    ]
}

/// Opens a database for reading only, and returns its column families that this version knows.
/// [`BLOCK_CACHE`] is not used: it would answer with blocks that the database in use has read, and
/// everything is to be read from the files.
pub(crate) fn open_read_only(path: &Path) -> Result<(Database, Vec<String>)> {
    let mut table = table_options();
    table.disable_cache();
    let names = DB::list_cf(&options(&table), path).map_err(|error| failure(path, error))?;
    let there = families(&table).into_iter();
    let there = there.filter(|family| names.iter().any(|name| name == family.name()));
    let db = Database::open(|| {
        DB::open_cf_descriptors_read_only(&options(&table), path, there, false)
            .map_err(|error| failure(path, error))
    })?;
    let known = |name: &String| db.cf_handle(name).is_some();
    let names = names.iter().filter(|name| known(name)).cloned().collect();
    Ok((db, names))
}

/// Turns an error of RocksDB into [`Error::StateDamaged`] if files are missing or corrupt, or if the
/// device cannot read them, and into [`Error::Database`] otherwise.
pub(crate) fn failure(path: &Path, source: rocksdb::Error) -> Error {
    let text = source.to_string();
    let is_missing = text.contains("No such file");
    let is_read = text.contains("While pread") || text.contains("While reading");
    let is_unreadable = is_read && text.contains("Input/output error");
    let is_lost = source.kind() == ErrorKind::IOError && (is_missing || is_unreadable);
    if is_lost || source.kind() == ErrorKind::Corruption {
        return damaged(path, text);
    }
    Error::Database {
        path: path.to_path_buf(),
        source,
    }
}

pub(super) fn damaged(path: &Path, what: String) -> Error {
    Error::StateDamaged {
        path: path.to_path_buf(),
        what,
    }
}

/// Notes in the database's folder that it must not be opened again. Best effort: without the note,
/// the damage is found again when it is read.
pub(super) fn note_damage(path: &Path, what: &str) {
    if let Err(error) = std::fs::write(path.join(DAMAGED), what) {
        tracing::warn!(%error, "cannot mark the state database as corrupt");
    }
}

const MIB: usize = 1024 * 1024;

/// The cache of all state databases that the process has open. Members of several groups share it,
/// as together they need no more than the busiest one.
static BLOCK_CACHE: LazyLock<Cache> = LazyLock::new(|| Cache::new_lru_cache(16 * MIB));

fn table_options() -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    // A later RocksDB may have a newer default, which earlier releases could not read.
    table.set_format_version(7);
    table.set_block_size(16 * 1024);
    table.set_cache_index_and_filter_blocks(true);
    table
}

/// Options that keep RocksDB small: the database has little beside consume-queue blocks, which are
/// written in order and read seldom.
fn options(table: &BlockBasedOptions) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_block_based_table_factory(table);
    options.set_merge_operator_associative(block::MERGE, block::merge);
    options.set_write_buffer_size(32 * MIB);
    options.set_max_write_buffer_number(2);
    // Every cut spans all kinds of rows, so compacting it rewrites the whole first level. Blocks
    // never change once they are full, and a small first level lets them settle below it.
    options.set_max_bytes_for_level_base(8 * MIB as u64);
    options.set_target_file_size_base(4 * MIB as u64);
    options.set_target_file_size_multiplier(4);
    options.set_max_background_jobs(2);
    options.set_max_open_files(256);
    // There are a few dozen files: one thread has opened them before RocksDB's default, sixteen
    // threads, would have started.
    options.set_max_file_opening_threads(1);
    options.set_manifest_preallocation_size(64 * 1024);
    options.set_compression_type(rocksdb::DBCompressionType::Lz4);
    // The first two levels are small, and are rewritten within seconds.
    let (plain, lz4) = (
        rocksdb::DBCompressionType::None,
        rocksdb::DBCompressionType::Lz4,
    );
    options.set_compression_per_level(&[plain, plain, lz4]);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 * MIB);
    options.set_max_manifest_file_size(4 * MIB);
    options.set_log_level(rocksdb::LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options
}

/// Options of the key index: its rows are written in the order of their keys, and hashes do not
/// compress.
fn keys_options(table: &BlockBasedOptions) -> Options {
    let mut options = Options::default();
    options.set_block_based_table_factory(table);
    options.set_write_buffer_size(8 * MIB);
    options.set_max_write_buffer_number(2);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options
}

fn load(db: &DB, path: &Path) -> Result<Tables> {
    let mut tables = Tables::default();
    let bad = |key: &[u8], what: &str| {
        let key = String::from_utf8_lossy(key);
        damaged(path, format!("row {} {what}", key.escape_debug()))
    };
    let mut seek: Vec<u8> = Vec::new();
    'all: loop {
        for row in db.iterator(IteratorMode::From(&seek, rocksdb::Direction::Forward)) {
            let (key, value) = row.map_err(|error| failure(path, error))?;
            let decoded = rows::decode(&key).ok_or_else(|| bad(&key, "has an unknown key"))?;
            let unreadable = || bad(&key, "is not readable");
            match decoded {
                Key::Meta => {
                    tables.meta = Meta::decode(&value).ok_or_else(unreadable)?;
                }
                Key::Topic => {
                    let config: body::TopicConfig =
                        body::from_json(&value).ok().ok_or_else(unreadable)?;
                    tables
                        .topics
                        .insert(Arc::from(&*config.topic_name), Arc::new(config));
                }
                Key::Group => {
                    let config: body::SubscriptionGroupConfig =
                        body::from_json(&value).ok().ok_or_else(unreadable)?;
                    tables
                        .groups
                        .insert(Arc::from(&*config.group_name), Arc::new(config));
                }
                Key::Offsets(group, topic) => {
                    let saved = rows::decode_offsets(&value).ok_or_else(unreadable)?;
                    tables.offsets_mut(group, topic).extend(saved);
                }
                Key::Kv(namespace, key) => {
                    entry(&mut tables.kv, namespace).insert(Arc::from(key), Arc::from(value));
                }
                Key::Queue(topic, queue_id) => {
                    let row = rows::decode_queue(&value).ok_or_else(unreadable)?;
                    let (id, bounds, unused) = row;
                    let name = tables
                        .topics
                        .get_key_value(topic)
                        .map(|(name, _)| name.clone());
                    let name = name.unwrap_or_else(|| Arc::from(topic));
                    let queues = tables.queues.entry(name.clone());
                    let queues = queues.or_insert_with(|| TopicQueues::new(name));
                    let mut queue = Queue::new(id, bounds, 0);
                    queue.unused = unused;
                    queues.insert(queue_id, queue);
                }
                Key::Dedup(topic, block) => {
                    let loaded = tables.dedup.load(topic, block, &value);
                    loaded.ok_or_else(unreadable)?;
                }
                Key::Block => {
                    // Consume-queue blocks are most of the database, and none is kept in memory.
                    seek = rows::row(0, &[]);
                    continue 'all;
                }
                Key::Row(_) => {
                    seek = rows::after_rows();
                    continue 'all;
                }
            }
        }
        let level = rows::row(table::GROUP, table::FEATURE_LEVEL);
        let level = db.get(&level).map_err(|error| failure(path, error))?;
        tables.feature_level = level.and_then(|level| u32_at(&level, 0)).unwrap_or(1);
        let time = rows::row(table::GROUP, table::TIMER_TIME);
        let time = db.get(&time).map_err(|error| failure(path, error))?;
        let time = time.and_then(|time| time.first_chunk().copied());
        tables.timer_time_ms = time.map_or(0, i64::from_be_bytes);
        let first = rows::row(table::ARCHIVE, &[]);
        for row in db.iterator(IteratorMode::From(&first, rocksdb::Direction::Forward)) {
            let (key, value) = row.map_err(|error| failure(path, error))?;
            let Some(key) = key.strip_prefix(&*first) else {
                break;
            };
            tables.archive.insert(key.into(), value);
        }
        tables.dedup.link_loaded();
        let swept = tables.meta.swept;
        for queues in tables.queues.values_mut() {
            queues.iter_mut().for_each(|queue| queue.trimmed = swept);
        }
        return Ok(tables);
    }
}

/// Refuses a state that is ahead of its log, that ends before its log begins, or that belongs to
/// another log.
fn check_log(tables: &Tables, log: &CommitLog, path: &Path) -> Result<()> {
    let (next, first) = (
        tables.meta.applied.map_or(0, |applied| applied.index + 1),
        log.first_index(),
    );
    if next < first {
        return Err(Error::NeedsSeed {
            path: path.to_path_buf(),
            next,
            first,
        });
    }
    let Some(applied) = tables.meta.applied else {
        return Ok(());
    };
    let inconsistent = |what| {
        Err(Error::Inconsistent {
            path: path.to_path_buf(),
            what,
        })
    };
    let dir = log.options().dir.display();
    match log.last().max(log.purged()) {
        Some(last) if last.index >= applied.index => {}
        last => {
            let last = last.map_or_else(|| "is empty".to_owned(), |last| format!("ends at {last}"));
            let what = format!(
                "state has applied entry {applied}, but the commit log in {dir} {last}: the log lost entries"
            );
            // Recovery has explained the loss, so this is the state's own log and not a wrong one.
            return match log.confirm_loss()? {
                true => Err(damaged(path, what)),
                false => inconsistent(what),
            };
        }
    }
    let found = match log.purged() {
        Some(purged) if purged.index == applied.index => purged,
        _ => match log.log_id(applied.index) {
            // The last applied entry is in a hole of the log, which is repaired before anything is
            // applied.
            Err(error @ Error::Corrupt { .. }) => {
                tracing::warn!(%applied, %error,
                    "cannot check the state against the log: its last applied entry is corrupt");
                return Ok(());
            }
            found => found?,
        },
    };
    if found != applied {
        return inconsistent(format!(
            "state has applied entry {applied}, but the commit log in {dir} has {found} there: \
             they do not belong together"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RocksDB is linked from outside the crate, so a stale path could bring another version.
    #[test]
    fn the_locked_rocksdb_writes_table_format_7() {
        let (directory, table) = (tempfile::tempdir().unwrap(), table_options());
        DB::open_cf_descriptors(&options(&table), &directory, families(&table)).unwrap();
        let files = std::fs::read_dir(&directory).unwrap();
        let files = files.map(|file| file.unwrap().path());
        let newest = files.filter(|path| path.to_string_lossy().contains("/OPTIONS-"));
        let text = std::fs::read_to_string(newest.max().unwrap()).unwrap();
        let values = |key| -> Vec<&str> {
            let lines = text.lines();
            lines.filter_map(|it| it.trim().strip_prefix(key)).collect()
        };
        assert_eq!(values("format_version="), ["7", "7"]);
        let linked = values("rocksdb_version=")[0];
        let (_, locked) = include_str!("../../../Cargo.lock")
            .split_once("name = \"librocksdb-sys\"\n")
            .unwrap();
        let locked = locked.lines().next().unwrap();
        assert!(
            locked.ends_with(&format!("+{linked}\"")),
            "RocksDB {linked} is linked, but librocksdb-sys has {locked}: run deploy/bin/setup.sh"
        );
    }
}
