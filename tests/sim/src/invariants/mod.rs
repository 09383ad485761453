//! What must hold, one file each.
//!
//! | invariant | looked at | from |
//! |---|---|---|
//! | [`election_safety`] | whenever a member ran | Raft §5.2 |
//! | [`leader_completeness`] | whenever a member begins to lead | Raft §5.4 |
//! | [`log_matching`] | when leadership changes, a member dies, at the end | Raft §5.3 |
//! | [`state_machine_order`] | whenever a member ran | Raft §5.4.3 |
//! | [`no_acknowledged_loss`] | with every answer, at the end | what a producer was told |
//! | [`whole_steps`] | whenever a member ran for a while | messages and rows that go together |
//! | [`delivery`] | at the end | what the sender of a delayed message was told |
//! | [`single_delivery`] | at the end | the same, through changes of leader |
//! | [`delivery_by_row`] | at the end | the same |
//! | [`no_skipped_message`] | with `--pull`, at the end | what consumers are owed |
//! | [`no_needless_rewind`] | with `--pull`, with every response | the same |
//! | [`transaction_outcomes`] | with `--services`, at the end | what a producer has decided |
//! | [`true_diagnosis`] | with `--pull`, with every diagnosis | what operators were told |
//! | [`single_owner`] | with `--services`, with every response | what orderly consumers were told |
//! | [`pop_promises`] | with `--pop`, at the end | what consumers were told |
//! | [`lite_promises`] | with `--lite`, at the end | the same |
//! | [`exactly_once`] | with `--dedup`, at the end | what producers of a topic with `dedup.window` were told |
//! | [`linked_once`] | with `--link`, at the end | the promise of topic links |
//! | [`adopted_offsets`] | with `--adopt`, at the end | what clients were told through a cut |
//! | [`archived_before_trim`] | with `--archive`, when the log is trimmed | the promise of a topic's retention |
//! | [`readable_history`] | with `--archive`, with every read, at the end | the same |
//! | [`true_gaps`] | the same | a failed read never moves a consumer |
//! | [`no_missing_object`] | with `--archive`, whenever a member ran | rows that name objects |
//! | [`no_leftovers`] | with `--archive`, after all is healed | no object or row is left behind |
//! | [`complete_backup`] | with `--archive`, with every upload, after all is healed | what a restore needs |
//! | [`needed_records`] | when the log is trimmed, whenever a member begins to lead | rows that name records |
//! | [`dense_offsets`] | at the end | RocketMQ's consume queues |
//! | [`identical_segments`] | at the end | one log, byte for byte |
//! | [`failover_time`] | with `--failover`, while there is no leader | the failover targets |
//! | [`minority_withdrawn`] | with `--pods`, whenever a member ran | a Service keeps a majority of its pods |
//! | [`needless_recovery`] | whenever a member ran | only a loss of state costs a member its vote |
//! | [`liveness`] | after all is healed | there is a leader, everything gets through |

pub mod adopted_offsets;
pub mod archived_before_trim;
pub mod complete_backup;
pub mod delivery;
pub mod delivery_by_row;
pub mod dense_offsets;
pub mod election_safety;
pub mod exactly_once;
pub mod failover_time;
pub mod identical_segments;
pub mod leader_completeness;
pub mod linked_once;
pub mod lite_promises;
pub mod liveness;
pub mod log_matching;
pub mod marked_loss;
pub mod minority_withdrawn;
pub mod needed_records;
pub mod needless_recovery;
pub mod no_acknowledged_loss;
pub mod no_leftovers;
pub mod no_missing_object;
pub mod no_needless_rewind;
pub mod no_skipped_message;
pub mod one_log;
pub mod pop_promises;
pub mod readable_history;
pub mod single_delivery;
pub mod single_owner;
pub mod state_machine_order;
pub mod transaction_outcomes;
pub mod true_diagnosis;
pub mod true_gaps;
pub mod whole_steps;
