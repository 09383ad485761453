//! Replicated tables: rows of bytes that every member of a group has alike.
//!
//! A feature of the broker that keeps replicated state gets a table number here, and needs no other change in `store/` and `raft/`: the
//! rows of all tables are applied, persisted, copied to new members, compared and dumped in the same way, even those of tables that
//! this version does not know. Only the feature that writes a row knows what its bytes mean.

/// In tables from this number on, each row belongs to a record of the commit log: its key ends with the record's physical offset, as
/// eight big-endian bytes, and the log keeps the record for as long as the row exists.
pub const RECORDS_FROM: u16 = 128;

macro_rules! tables {
    ($($(#[doc = $doc:literal])* $name:ident = $number:literal $text:literal;)*) => {
        $($(#[doc = $doc])* pub const $name: u16 = $number;)*

        /// A table's name, for tools; `None` for one of a newer version.
        pub fn name(table: u16) -> Option<&'static str> {
            match table {
                $($name => Some($text),)*
                _ => None,
            }
        }
    };
}

// The number of a removed table is never given to another one: old logs may still contain its rows.
tables! {
    /// Index of the records to which rows of other tables belong. Key: the record's physical offset, the table's number, the rest of
    /// the row's key. The store maintains it, no [`Step`](crate::command::Step) can write it.
    NEEDED = 0 "needed";
    /// Settings of the whole group. Keys: [`FEATURE_LEVEL`], [`BROKER_NAME`], [`TIMER_TIME`],
    /// [`BROKER_PERMISSION`], [`RETENTION`].
    GROUP = 1 "group";
    /// Offset resets that the consumer group has not followed yet. Key: consumer group, topic and queue. Value: the new offset, and the
    /// time of the reset in ms.
    RESETS = 2 "resets";
    /// Transactions that were given up, and that their producer may still end. Key and value are
    /// those of the former row in [`TRANSACTIONS`]. The row does not keep its half message.
    GIVEN_UP = 3 "givenUp";
    /// The first offset that a consumer group has not popped. Key: as in [`RESETS`].
    POP_CURSORS = 4 "popCursors";
    /// Popped messages that are not acknowledged. Key: that of the cursor, then the number of a
    /// block of offsets. A row without its cursor is void. `raftmq_pop` describes the value.
    POP_OPEN = 5 "popOpen";
    /// Request modes. Key: as in [`RESETS`], with queue 0. Value: the JSON of request 401.
    POP_MODES = 6 "popModes";
    /// Users of ACL 2.0, by name. The value holds the password: tools must not print it.
    USERS = 7 "users";
    /// Policy entries of ACL 2.0. `raftmq_access` describes key and value.
    POLICIES = 8 "policies";
    /// Changes to the ACL 1.0 files by requests 50, 51 and 53. The value can hold a secret key:
    /// tools must not print it.
    ACCOUNTS = 9 "accounts";
    /// Keys of deduplicated sends; see [`crate::dedup`]. Apply puts them into an index from which
    /// they expire, so this table has no rows.
    DEDUP = 10 "dedup";
    /// Topic links, by name. The value is JSON, and can hold a password: tools must not print it.
    LINKS = 11 "links";
    /// How far each link has copied each source queue; see [`crate::link`].
    LINK_CURSORS = 12 "linkCursors";
    /// Quotas, by subject. The value is [`crate::quota::Rates`] as JSON.
    QUOTAS = 13 "quotas";
    /// Dead letters that were resent. Key: physical offset, then topic. The value is empty.
    RESENT = 14 "resent";
    /// Settings, topics and queues of the archive; see [`crate::archive`].
    ARCHIVE = 15 "archive";
    /// Where each archived range of a queue is.
    ARCHIVE_CHUNKS = 16 "archiveChunks";
    /// The archive's objects.
    ARCHIVE_PACKS = 17 "archivePacks";
    /// Objects without live chunks, which wait for their deletion.
    ARCHIVE_DEAD = 18 "archiveDead";
    /// The IDs of parent topics and their consumer groups, with which the keys of the next four
    /// tables begin. A row whose ID is not here is void. `raftmq_lite::rows` describes all five.
    LITE_IDS = 19 "liteIds";
    /// The offsets of each lite topic, and how far each queue of its parent is indexed.
    LITE_HEADS = 20 "liteHeads";
    /// Where each message of a lite topic is in its parent.
    LITE_UNITS = 21 "liteUnits";
    /// A consumer group's offset and batch in flight in each lite topic.
    LITE_CURSORS = 22 "liteCursors";
    /// Clients and their subscriptions to lite topics.
    LITE_SUBSCRIPTIONS = 23 "liteSubscriptions";
    /// How far each queue of an adopted broker is copied. `raftmq_link::adoption` describes it.
    ADOPTED_QUEUES = 24 "adoptedQueues";
    /// The offsets that a consumer group has skipped, as JSON. Key: as in [`RESETS`]. It needs no
    /// feature level, because only diagnoses read it, and they recognize outdated rows.
    SKIPS = 25 "skips";
    /// Messages that are to be delivered later. Key: delivery time in ms, then the record's physical offset. The value starts with the
    /// CRC-32 of the message's unique key. `raftmq_store::pending` describes the rest, and
    /// relocated rows.
    TIMERS = 128 "timers";
    /// Transactions that have not ended. Key: physical offset of the half message. Value: how often the producer was asked for the
    /// outcome.
    TRANSACTIONS = 129 "transactions";
}

/// Key in [`GROUP`] of the group's feature level, a big-endian `u32`.
pub const FEATURE_LEVEL: &[u8] = b"featureLevel";

/// Key in [`GROUP`] of the leader's `brokerName`, under which all members are registered.
pub const BROKER_NAME: &[u8] = b"brokerName";

/// Key in [`GROUP`] of the random ID that tells this log from any other.
pub const LOG_ID: &[u8] = b"logId";

/// Key in [`GROUP`] of the `brokerPermission` that overrides the members' config files, one byte.
pub const BROKER_PERMISSION: &[u8] = b"brokerPermission";

/// Key in [`GROUP`] of the settings that decide which messages are deleted, as JSON.
pub const RETENTION: &[u8] = b"retention";

/// Key in [`GROUP`] of the highest time at which [`TIMERS`] changed, in ms as a big-endian `i64`.
/// Apply maintains it. It tells a new leader that the clocks were once ahead.
pub const TIMER_TIME: &[u8] = b"timerTime";

/// The newest feature level that this version knows. A group's level limits what its log may contain, so that all its members can apply
/// it:
///
/// | level | new in the log |
/// |---|---|
/// | 1 | operations 1 to 9 |
/// | 2 | steps, and with them rows |
/// | 3 | relocation of pending records; apply maintains [`TIMER_TIME`] |
/// | 4 | the tables of POP; an older leader would ignore them in resets and deletions |
/// | 5 | users, policies and accounts; an older member would enforce none of them |
/// | 6 | units have their record's checksum; an older member would misread their tags codes |
/// | 7 | writes to [`DEDUP`]; an older leader would store duplicates |
/// | 8 | [`LINKS`]; an older leader would not run them |
/// | 9 | packed writes to [`DEDUP`], and regions in the membership; an older member would drop both |
/// | 10 | operation 11, and [`QUOTAS`]; an older leader would not enforce them |
/// | 11 | retirements and resizes; an older leader would accept sends and deliver out of order |
/// | 12 | [`ARCHIVE`]; an older leader would trim messages that are not archived yet |
/// | 13 | lite topics; an older leader would not deliver them, nor delete their rows with a topic |
/// | 14 | the group's retention, other guards of deletions, adoptions; an older leader ignores them |
pub const FEATURE_LEVEL_NEWEST: u32 = 14;
/// The level from which on a log may contain steps.
pub const FEATURE_LEVEL_STEPS: u32 = 2;
/// The level from which pending records may be relocated to the end of the log.
pub const FEATURE_LEVEL_RELOCATION: u32 = 3;
/// The level from which consumers may pop.
pub const FEATURE_LEVEL_POP: u32 = 4;
/// The level from which users, policies and accounts may be stored.
pub const FEATURE_LEVEL_ACCESS: u32 = 5;
/// The level from which consume queue units have their record's checksum.
pub const FEATURE_LEVEL_CHECKSUMS: u32 = 6;
/// The level from which topics may deduplicate sends.
pub const FEATURE_LEVEL_DEDUP: u32 = 7;
/// The level from which topic links may be stored.
pub const FEATURE_LEVEL_LINKS: u32 = 8;
/// The level from which one write may add many keys to [`DEDUP`].
pub const FEATURE_LEVEL_PACKED_KEYS: u32 = 9;
/// The level from which the membership may record regions.
pub const FEATURE_LEVEL_REGIONS: u32 = 9;
/// The level from which the messages of one topic may expire.
pub const FEATURE_LEVEL_EXPIRY: u32 = 10;
/// The level from which quotas may be stored.
pub const FEATURE_LEVEL_QUOTAS: u32 = 10;
/// The level from which the group may retire, and resize topics.
pub const FEATURE_LEVEL_SCALING: u32 = 11;
/// The level from which the group may have an archive and a continuous backup.
pub const FEATURE_LEVEL_ARCHIVE: u32 = 12;
/// The level from which the group may have lite topics.
pub const FEATURE_LEVEL_LITE: u32 = 13;
/// The level from which the log may hold the group's retention, and the other rows that guard
/// deletions and tell histories apart.
pub const FEATURE_LEVEL_SAFEGUARDS: u32 = 14;

/// Whether the values of a table can hold passwords.
pub fn holds_secrets(table: u16) -> bool {
    matches!(table, USERS | ACCOUNTS | LINKS)
}

/// The key of a row that belongs to a record: `prefix`, then the record's physical offset.
pub fn record_key(prefix: &[u8], physical_offset: u64) -> Vec<u8> {
    [prefix, &physical_offset.to_be_bytes()].concat()
}

/// The physical offset of the record to which a row belongs, from the row's key in a table from [`RECORDS_FROM`] on.
pub fn record_of(key: &[u8]) -> Option<u64> {
    key.last_chunk().map(|offset| u64::from_be_bytes(*offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_record() {
        let key = record_key(b"when", 7);
        assert_eq!((record_of(&key), record_of(b"short")), (Some(7), None));
        assert_eq!((name(TIMERS), name(999)), (Some("timers"), None));
    }
}
