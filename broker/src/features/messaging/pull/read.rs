//! Which messages of a queue answer a pull, and what the answer says when there are none.
//!
//! Pure up to [`Queue`], which is the applied state or, in tests, a list.

use bytes::Bytes;
use raftmq_proto::code::response;
use raftmq_proto::filter::TagFilter;
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::message::record::RecordRef;
use raftmq_store::Records;
use raftmq_store::state::Unit;

use crate::features::messaging::subscriptions::expressions::Selector;

/// Units read from the consume queue at a time if there is a filter.
const CHUNK: usize = 256;
/// Most bytes of properties that the SQL92 expression of one pull reads, over all messages: some 10 ms
/// of work. The last message may exceed it.
const EVALUATED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A consume queue with the records behind it.
pub(crate) trait Queue {
    /// The offset of the first message, and the one after the last.
    fn bounds(&self) -> (u64, u64);
    /// Up to `max` units from `from` on; an error when the store cannot read them back.
    fn units(&self, from: u64, max: usize) -> Result<Vec<Unit>, String>;
    /// The record of a unit; `None` if the log was trimmed beyond it, an error when it cannot be read.
    /// `next` are the units whose records are likely to be read afterwards.
    fn record(&self, unit: &Unit, next: &[Unit]) -> Result<Option<Bytes>, String>;
    /// The records of all these units, as by [`record`](Self::record).
    fn records(&self, units: &[Unit]) -> Result<Option<Records>, String> {
        let each = units.iter().map(|unit| self.record(unit, &[]));
        Ok(each.collect::<Result<Option<_>, _>>()?.map(mapped))
    }
}

fn mapped(each: Vec<Bytes>) -> Records {
    Records {
        each,
        has_copies: false,
    }
}

/// What a pull asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadLimits<'a> {
    pub(crate) offset: i64,
    pub(crate) filter: &'a TagFilter,
    /// What the properties of a message must satisfy.
    pub(crate) expression: Option<&'a Selector>,
    /// Most messages, at least 1.
    pub(crate) messages_max: usize,
    /// Most bytes; the first message always passes.
    pub(crate) bytes_max: usize,
    /// Most units to examine, at least 1.
    pub(crate) examine_max: usize,
}

/// The outcome of reading a queue for a pull (RocketMQ: `GetMessageStatus`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Found,
    NoMatchedMessage,
    MessageWasRemoving,
    OffsetFoundNull,
    OffsetOverflowBadly,
    OffsetOverflowOne,
    OffsetTooSmall,
    NoMessageInQueue,
    /// The message is in the archive, and not in memory yet.
    Archived,
}

impl Status {
    /// The remark of an answer.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Status::Found => "FOUND",
            Status::NoMatchedMessage => "NO_MATCHED_MESSAGE",
            Status::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
            Status::OffsetFoundNull => "OFFSET_FOUND_NULL",
            Status::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
            Status::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
            Status::OffsetTooSmall => "OFFSET_TOO_SMALL",
            Status::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
            Status::Archived => "WAITING_FOR_ARCHIVE",
        }
    }

    /// The code of an answer to a pull from `offset`.
    pub(crate) fn code(self, offset: i64) -> i32 {
        match self {
            Status::Found => response::SUCCESS,
            Status::NoMatchedMessage | Status::MessageWasRemoving | Status::Archived => {
                response::PULL_RETRY_IMMEDIATELY
            }
            Status::OffsetFoundNull | Status::OffsetOverflowOne => response::PULL_NOT_FOUND,
            Status::NoMessageInQueue if offset == 0 => response::PULL_NOT_FOUND,
            Status::NoMessageInQueue | Status::OffsetOverflowBadly | Status::OffsetTooSmall => {
                response::PULL_OFFSET_MOVED
            }
        }
    }

    /// Whether the pull gets no message until a new one is stored.
    pub(crate) fn is_at_end(self) -> bool {
        matches!(self, Status::OffsetFoundNull | Status::OffsetOverflowOne) || self.is_behind()
    }

    /// Whether the pull's offset lies beyond the end of the queue. On a follower this may only mean that it lags behind the leader.
    pub(crate) fn is_behind(self) -> bool {
        matches!(self, Status::NoMessageInQueue | Status::OffsetOverflowBadly)
    }

    /// Whether a follower with this outcome leaves the pull to the leader, which may have more.
    pub(crate) fn needs_leader(self) -> bool {
        !matches!(
            self,
            Status::Found | Status::NoMatchedMessage | Status::OffsetOverflowOne | Status::Archived
        )
    }

    /// Response code and next offset of a follower's answer. A follower may lack the leader's last messages and its last trim, so its queue
    /// may end earlier and begin earlier than the leader's, never later. So a follower may move a client's offset forward, but not back.
    pub(crate) fn answer_of_follower(
        self,
        reading: &Reading,
        header: &PullMessageRequestHeader,
    ) -> (i32, u64) {
        let same = u64::try_from(header.queue_offset).unwrap_or(0);
        match self {
            Status::Found => (response::SUCCESS, reading.next),
            Status::NoMatchedMessage | Status::OffsetTooSmall => {
                (response::PULL_RETRY_IMMEDIATELY, reading.next)
            }
            Status::MessageWasRemoving | Status::Archived => {
                (response::PULL_RETRY_IMMEDIATELY, same)
            }
            Status::OffsetFoundNull
            | Status::OffsetOverflowOne
            | Status::OffsetOverflowBadly
            | Status::NoMessageInQueue => (response::PULL_NOT_FOUND, same),
        }
    }
}

/// What was read from a queue for a pull.
#[derive(Debug, PartialEq)]
pub(crate) struct Reading {
    pub(crate) status: Status,
    /// Where the next pull begins.
    pub(crate) next: u64,
    pub(crate) min: u64,
    pub(crate) max: u64,
    /// Records, in order.
    pub(crate) records: Vec<Bytes>,
    /// Whether all of them are slices of the log.
    pub(crate) is_mapped: bool,
    /// Physical offset after the last message looked at.
    pub(crate) end: u64,
}

impl Reading {
    /// Whether a pull from `offset` is outside the queue.
    pub(crate) fn moves(&self, offset: i64) -> bool {
        self.status.code(offset) == response::PULL_OFFSET_MOVED
    }

    /// One without messages.
    pub(crate) fn empty(status: Status, next: u64, (min, max): (u64, u64)) -> Reading {
        Reading {
            status,
            next,
            min,
            max,
            records: Vec::new(),
            is_mapped: true,
            end: 0,
        }
    }
}

/// Reads a queue.
///
/// # Errors
/// What the store says when it cannot read the queue back.
pub(crate) fn read(queue: &impl Queue, wish: ReadLimits<'_>) -> Result<Reading, String> {
    let (min, max) = queue.bounds();
    let nothing = |status, next| Reading::empty(status, next, (min, max));
    if max == 0 {
        return Ok(nothing(Status::NoMessageInQueue, 0));
    }
    let from = match u64::try_from(wish.offset) {
        Ok(from) if from >= min => from,
        _ => return Ok(nothing(Status::OffsetTooSmall, min)),
    };
    if from == max {
        return Ok(nothing(Status::OffsetOverflowOne, from));
    }
    if from > max {
        return Ok(nothing(Status::OffsetOverflowBadly, max));
    }
    let Selection {
        units,
        records,
        examined,
        end,
        ..
    } = select_units(queue, wish, from)?;
    let next = from + examined;
    if examined == 0 {
        return Ok(nothing(Status::OffsetFoundNull, from));
    }
    let status = match units.is_empty() {
        true => Status::NoMatchedMessage,
        false => Status::Found,
    };
    let records = match records.len() == units.len() {
        true => Some(mapped(records)),
        false => queue.records(&units)?,
    };
    let Some(records) = records else {
        // The log was trimmed in the meantime. The next pull from this offset is told where the queue begins now.
        return Ok(nothing(Status::MessageWasRemoving, from));
    };
    Ok(Reading {
        status,
        next,
        min,
        max,
        records: records.each,
        is_mapped: !records.has_copies,
        end,
    })
}

struct Selection {
    /// The units that passed the filter.
    units: Vec<Unit>,
    /// The record of each, if the SQL92 expression had to read it.
    records: Vec<Bytes>,
    bytes: usize,
    /// Number of units examined, whether taken or filtered out.
    examined: u64,
    /// Physical offset after the message of the last examined unit.
    end: u64,
}

fn select_units(queue: &impl Queue, wish: ReadLimits<'_>, from: u64) -> Result<Selection, String> {
    let mut taken = Selection {
        units: Vec::new(),
        records: Vec::new(),
        bytes: 0,
        examined: 0,
        end: 0,
    };
    let mut budget = wish.examine_max.max(1);
    let mut work = EVALUATED_BYTES_MAX;
    while budget > 0 && taken.units.len() < wish.messages_max {
        // Without a filter every unit is taken, so only as many are read as the answer has room for.
        let is_unfiltered = *wish.filter == TagFilter::All && wish.expression.is_none();
        let chunk = if is_unfiltered {
            wish.messages_max - taken.units.len()
        } else {
            CHUNK
        };
        let units = queue.units(from + taken.examined, chunk.min(budget))?;
        if units.is_empty() {
            break;
        }
        taken.units.reserve(units.len().min(wish.messages_max));
        budget -= units.len().min(budget);
        for (nth, unit) in units.iter().enumerate() {
            let end = unit.physical_offset + u64::from(unit.size);
            let (is_wanted, record) = match wish.expression {
                None => (wish.filter.matches_code(unit.tags_code), None),
                // The expression has read as much as one pull may: the next pull continues with this unit.
                Some(_) if work == 0 => return Ok(taken),
                Some(expression) => select(queue, unit, &units[nth + 1..], expression, &mut work)?,
            };
            if is_wanted {
                let size = unit.size as usize;
                let is_full =
                    taken.units.len() >= wish.messages_max || taken.bytes + size > wish.bytes_max;
                if is_full && !taken.units.is_empty() {
                    return Ok(taken);
                }
                taken.bytes += size;
                taken.units.push(*unit);
                taken.records.extend(record);
            }
            taken.examined += 1;
            taken.end = end;
        }
    }
    Ok(taken)
}

/// Whether the properties of a message satisfy an expression, and the record if they do. A message whose record was trimmed counts as
/// taken, so that [`read`] finds it missing and answers with [`Status::MessageWasRemoving`].
fn select(
    queue: &impl Queue,
    unit: &Unit,
    next: &[Unit],
    selector: &Selector,
    work: &mut usize,
) -> Result<(bool, Option<Bytes>), String> {
    let Some(record) = queue.record(unit, next)? else {
        return Ok((true, None));
    };
    let parsed = RecordRef::parse(&record).map_err(|error| error.to_string())?;
    let properties = parsed.properties();
    let Some(expression) = selector.expression_for(properties) else {
        *work = work.saturating_sub(properties.len());
        return Ok((true, Some(record)));
    };
    *work = work.saturating_sub(expression.work(properties.len()));
    let is_wanted = expression.matches(properties);
    Ok((is_wanted, is_wanted.then_some(record)))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::message::tags_code;

    use super::*;

    /// Records of 10 bytes each.
    struct List {
        first: u64,
        tags: Vec<&'static str>,
        removed: bool,
    }

    impl Queue for List {
        fn bounds(&self) -> (u64, u64) {
            (self.first, self.first + self.tags.len() as u64)
        }

        fn units(&self, from: u64, max: usize) -> Result<Vec<Unit>, String> {
            let at = (from - self.first) as usize;
            let unit = |(n, tag): (usize, &&str)| Unit {
                physical_offset: n as u64 * 10,
                size: 10,
                tags_code: tags_code(tag),
                checksum: 0,
            };
            Ok(self
                .tags
                .iter()
                .enumerate()
                .skip(at)
                .take(max)
                .map(unit)
                .collect())
        }

        fn record(&self, unit: &Unit, _: &[Unit]) -> Result<Option<Bytes>, String> {
            Ok((!self.removed).then(|| Bytes::from(vec![0; unit.size as usize])))
        }
    }

    fn read(queue: &List, wish: ReadLimits<'_>) -> Reading {
        super::read(queue, wish).unwrap()
    }

    fn list(first: u64, tags: &[&'static str]) -> List {
        List {
            first,
            tags: tags.to_vec(),
            removed: false,
        }
    }

    fn wish(offset: i64, filter: &TagFilter) -> ReadLimits<'_> {
        ReadLimits {
            offset,
            filter,
            expression: None,
            messages_max: 32,
            bytes_max: 1000,
            examine_max: 800,
        }
    }

    #[test]
    fn every_row_of_the_result_table() {
        let all = TagFilter::All;
        let five = list(10, &["a"; 5]);
        for (queue, offset, status, next, code) in [
            (&list(0, &[]), 0, Status::NoMessageInQueue, 0, 19),
            (&list(0, &[]), 7, Status::NoMessageInQueue, 0, 21),
            (&five, 9, Status::OffsetTooSmall, 10, 21),
            (&five, -1, Status::OffsetTooSmall, 10, 21),
            (&five, i64::MIN, Status::OffsetTooSmall, 10, 21),
            (&five, 15, Status::OffsetOverflowOne, 15, 19),
            (&five, 16, Status::OffsetOverflowBadly, 15, 21),
            (&five, i64::MAX, Status::OffsetOverflowBadly, 15, 21),
            (&five, 12, Status::Found, 15, 0),
        ] {
            let reading = read(queue, wish(offset, &all));
            assert_eq!(
                (reading.status, reading.next, status.code(offset)),
                (status, next, code),
                "{offset}"
            );
        }
        let removed = List {
            removed: true,
            ..list(10, &["a"; 5])
        };
        let reading = read(&removed, wish(10, &all));
        assert_eq!(
            (reading.status, reading.next, reading.records.len()),
            (Status::MessageWasRemoving, 10, 0)
        );
    }

    #[test]
    fn a_follower_never_sends_a_client_back() {
        let all = TagFilter::All;
        let b = TagFilter::parse("b").unwrap();
        let (five, empty) = (list(10, &["a"; 5]), list(0, &[]));
        let removed = List {
            removed: true,
            ..list(10, &["a"; 5])
        };
        for (queue, filter, offset, code, next) in [
            (&empty, &all, 0, 19, 0),
            (&empty, &all, 7, 19, 7),
            (&five, &all, 9, 20, 10),
            (&five, &all, -1, 20, 10),
            (&five, &all, 12, 0, 15),
            (&five, &b, 12, 20, 15),
            (&five, &all, 15, 19, 15),
            (&five, &all, 16, 19, 16),
            (&five, &all, i64::MAX, 19, i64::MAX as u64),
            (&removed, &all, 12, 20, 12),
        ] {
            let reading = read(queue, wish(offset, filter));
            let header = PullMessageRequestHeader {
                queue_offset: offset,
                ..PullMessageRequestHeader::default()
            };
            let answer = reading.status.answer_of_follower(&reading, &header);
            assert_eq!(answer, (code, next), "{offset}");
        }
    }

    #[test]
    fn limits_of_count_and_bytes_hold_and_one_message_always_passes() {
        let all = TagFilter::All;
        let many = list(0, &["a"; 100]);
        let counted = read(
            &many,
            ReadLimits {
                messages_max: 7,
                ..wish(0, &all)
            },
        );
        assert_eq!((counted.records.len(), counted.next), (7, 7));
        let weighed = read(
            &many,
            ReadLimits {
                bytes_max: 25,
                ..wish(0, &all)
            },
        );
        assert_eq!((weighed.records.len(), weighed.next), (2, 2));
        let heavy = read(
            &many,
            ReadLimits {
                bytes_max: 1,
                ..wish(0, &all)
            },
        );
        assert_eq!((heavy.records.len(), heavy.next), (1, 1));
    }

    #[test]
    fn filtered_messages_are_passed_and_the_examined_stretch_is_bounded() {
        let b = TagFilter::parse("b").unwrap();
        let mut tags = vec!["a"; 1000];
        tags[600] = "b";
        let queue = list(0, &tags);
        let found = read(&queue, wish(0, &b));
        assert_eq!(
            (found.status, found.records.len(), found.next),
            (Status::Found, 1, 800)
        );
        let none = read(&queue, wish(700, &b));
        assert_eq!((none.status, none.next), (Status::NoMatchedMessage, 1000));
        let bounded = read(
            &queue,
            ReadLimits {
                examine_max: 500,
                ..wish(0, &b)
            },
        );
        assert_eq!(
            (bounded.status, bounded.next),
            (Status::NoMatchedMessage, 500)
        );
        let untagged = list(0, &[""]);
        assert_eq!(
            read(&untagged, wish(0, &b)).status,
            Status::NoMatchedMessage
        );
    }
}
