//! Starts a member: creates its parts and tasks on the Raft runtime.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use raftmq_store::Store;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::clock::{ClockSync, GroupClock};
use crate::core_watch::{CoreWatch, connect_members, set_reason};
use crate::encoding::decode_membership;
use crate::generation::{self, Generations};
use crate::hand_over::Load;
use crate::health::{GiveWay, ProbeHandler};
use crate::lease::Lease;
use crate::level::Levels;
use crate::log_repair::LogRepair;
use crate::log_storage::LogStorage;
use crate::members::{Members, Removal, finish_changes};
use crate::network::{
    ForwardHandler, Forwarder, Identity, Links, Network, RepairSource, ServerParts, listen, serve,
};
use crate::options::{GroupOptions, StartError};
use crate::parts::Parts;
use crate::prompt_election::PromptElection;
use crate::proposer::Proposer;
use crate::quorum_state::{self, QuorumState};
use crate::read_index::Confirm;
use crate::recovery::{RollbackCheck, VotingRecovery, Witness, warn_of_override};
use crate::regions::Regions;
use crate::role::Role;
use crate::runtime::spawn;
use crate::state_machine::StateMachine;
use crate::transfer::{self, Transfer};
use crate::types::Raft;
use crate::upkeep::{ScrubStats, Scrubber, Upkeep};
use crate::vote_keeper::{VoteKeeper, spent_vote};
use crate::voter_state::VoterState;

/// Requests one connection may have under way beside forwarded ones.
const STREAMS_SPARE: usize = 64;

/// Creates the parts of a member and starts its tasks. To be called on the Raft runtime.
pub(crate) async fn start(
    options: GroupOptions,
    config: Arc<openraft::Config>,
    store: Store,
    forward: Arc<dyn ForwardHandler>,
    caller: Handle,
) -> Result<Parts, StartError> {
    let bind = |source| StartError::Bind {
        address: options.bind,
        source,
    };
    let (listener, local) = listen(options.bind).await.map_err(bind)?;

    let storage = |error: &dyn std::fmt::Display| StartError::Store(error.to_string());
    let vote = VoteKeeper::open(store.vote.clone()).map_err(|error| storage(&error))?;
    let vote = Arc::new(vote);
    let lineage = generation::lineage(&store, &vote).map_err(|error| storage(&error))?;
    let log = Some(store.log.clone());
    let identity = Identity::new(options.group.clone(), options.self_id, log);
    let identity = Arc::new(identity.in_generation(lineage).in_region(&options));
    let links = Links::new(options.self_id, &options.peers, options.tls.clone());
    let links = Arc::new(links);
    if let Some((_, body)) = store.state.membership() {
        // This membership is as old as the last saved state; newer ones follow when the log is applied.
        let membership = decode_membership(&body).map_err(|error| storage(&error))?;
        connect_members(&links, &membership);
    }
    let log_term = store.log.last().map_or(0, |last| last.term);
    if vote.vote().is_some() && vote.term() < log_term && !vote.recovering() {
        tracing::error!(group = %options.group, member = options.self_id, term = vote.term(),
            log_term, "the vote file is older than the log: this member recovers its term");
        vote.discard().map_err(|error| storage(&error))?;
    }
    let voter_state = VoterState::at_start(&store, &vote);
    if voter_state == VoterState::Recovering {
        // Saved before anything that may take long: if this start is interrupted, the next one
        // still has to know that this member must not vote.
        vote.set_recovering(true).map_err(|error| storage(&error))?;
    }
    // Seeding brings entries of later terms than the vote. No earlier leader may overwrite them.
    if vote.vote().is_some() && vote.term() < log_term {
        vote.set_vote(spent_vote(log_term))
            .map_err(|error| storage(&error))?;
    }
    if options.vote_despite_loss {
        spawn(warn_of_override(options.group.clone(), options.self_id));
    }
    store.loss_recorded().map_err(|error| storage(&error))?;
    let network = Network {
        identity: identity.clone(),
        links: links.clone(),
        appends_in_flight: options.appends_in_flight,
        raft: Arc::new(OnceLock::new()),
        election: Arc::default(),
        round_trip: Arc::default(),
        load: Load::default(),
        witness: Arc::new(Witness::new(store.state.clone())),
    };
    let (voter_state_tx, voter_state_rx) = watch::channel(voter_state);
    let heard = Arc::new(Mutex::new(Instant::now()));
    let (newest, newest_seen) = watch::channel(None);
    let stream_ended = Arc::new(Notify::new());
    let (restart_tx, restart) = watch::channel(None);
    let repair_source = RepairSource::new(store.clone(), restart_tx, options.feature_level_max);
    let repair_source = Arc::new(repair_source);
    let health = repair_source.health.clone();
    let forward = Arc::new(ProbeHandler {
        health: health.clone(),
        next: forward,
    });
    let forwarder = Arc::new(Forwarder::new(
        identity.clone(),
        links.clone(),
        forward,
        caller.clone(),
        &options,
    ));
    // Invariant: no request waits for a stream, where it would wait behind long polls.
    let streams_max = options.forward_max + options.held_max + STREAMS_SPARE;
    let streams_max = u32::try_from(streams_max).unwrap_or(u32::MAX);
    let proposer_set = Arc::new(OnceLock::new());
    let clock = GroupClock::new();
    let request_waits = Arc::new(Notify::new());
    let rollback = RollbackCheck {
        group: options.group.clone(),
        network: network.clone(),
        repair_source: repair_source.clone(),
        own_log: Arc::default(),
        vote: vote.clone(),
        voter_state: voter_state_tx.clone(),
    };
    let generations = Generations::new(
        options.clone(),
        store.clone(),
        vote.clone(),
        network.clone(),
        repair_source.clone(),
    );
    let generations = Arc::new(generations.map_err(|error| storage(&error))?);
    let server = ServerParts {
        generations: generations.clone(),
        region: options.region.clone(),
        rollback: rollback.clone(),
        clock: clock.clone(),
        links: links.clone(),
        vote: vote.clone(),
        vote_despite_loss: options.vote_despite_loss,
        request_waits: request_waits.clone(),
        raft: network.raft.clone(),
        proposer: proposer_set.clone(),
        identity,
        forwarder: forwarder.clone(),
        repair_source: repair_source.clone(),
        voter_state: voter_state_rx.clone(),
        heard: heard.clone(),
        heartbeat: options.heartbeat,
        newest,
        stream_ended: stream_ended.clone(),
        streams_max,
        tls: options.tls.clone(),
    };
    let server = spawn(async move {
        if let Err(error) = serve(listener, server).await {
            tracing::error!(%error, "the Raft port is closed");
        }
    });
    let generation = network.identity.lineage.number();
    let settled = generations.settle().await;
    settled.map_err(|error| storage(&error))?;
    if network.identity.lineage.number() != generation {
        voter_state_tx.send_replace(VoterState::at_start(&store, &vote));
    }
    let checked = rollback.before_start().await;
    checked.map_err(|error| storage(&error))?;
    // From here on other members can fetch entries from this one to repair their logs. This
    // member's own log may need repair first.
    let log_repair = LogRepair {
        options: options.clone(),
        store: store.clone(),
        network: network.clone(),
        vote: vote.clone(),
    };
    let damaged = Arc::new(Notify::new());
    let tell_damage = damaged.clone();
    store.log.on_hole(move |_| tell_damage.notify_one());

    let (raft, applied_term_seen) = loop {
        let last = store.log.last();
        let skipped = log_repair.run(true).await.map_err(|it| storage(&it))?;
        if store.log.last() < last && !vote.recovering() {
            let checked = rollback.after_truncation().await;
            checked.map_err(|error| storage(&error))?;
        }
        // After a takeover, the members that could repair this log may be gone.
        if !store.log.holes().is_empty() && generations.hold_again().await {
            let settled = generations.settle().await;
            settled.map_err(|error| storage(&error))?;
            voter_state_tx.send_replace(VoterState::at_start(&store, &vote));
            continue;
        }
        let log_storage = LogStorage::new(
            store.log.clone(),
            store.state.clone(),
            store.committed.clone(),
            vote.clone(),
            network.load.clone(),
        );
        let (applied_term, applied_term_seen) = watch::channel(0);
        let state_machine =
            StateMachine::new(store.state.clone(), applied_term, network.load.clone());
        // This applies the entries that were committed before. The Raft core starts only with `run`.
        let built = Raft::build(
            options.self_id,
            config.clone(),
            network.clone(),
            log_storage,
            state_machine,
        );
        match built.await {
            Ok(raft) => break (raft, applied_term_seen),
            // It met corruption before the log's checkpoint, where opening the log does not look.
            Err(_) if (store.log.holes().iter()).any(|it| !skipped.contains(&it.next_index)) => {}
            Err(error) => return Err(storage(&error)),
        }
    };
    // Determined again, because the repair may have truncated the log.
    let voter_state = VoterState::at_start(&store, &vote);
    voter_state_tx.send_replace(voter_state);
    network.raft.get_or_init(|| raft.clone());
    raft.runtime_config()
        .elect(voter_state.votes_for(store.log.last()));

    let (role_tx, role) = watch::channel(Role::UNKNOWN);
    let (fatal_tx, fatal) = watch::channel(None);
    let poisoned = fatal_tx.clone();
    store.on_poison(move |reason| set_reason(&poisoned, reason));
    let closing = Arc::new(AtomicBool::new(false));
    let lease = Lease::new(options.self_id, options.election_max, &raft);
    let parts = (store.log.clone(), store.state.clone());
    let (proposer, proposer_handle) = Proposer::new(
        &options,
        (raft.clone(), caller),
        parts,
        (
            lease.clone(),
            network.round_trip.clone(),
            network.load.clone(),
        ),
        clock.clone(),
        role.clone(),
        fatal.clone(),
    );
    drop(proposer_set.set(proposer_handle.clone()));
    let transfer = Arc::new(Transfer {
        options: options.clone(),
        raft: raft.clone(),
        network: network.clone(),
        log: store.log.clone(),
        role: role.clone(),
        window: proposer_handle.window(),
        began: AtomicU64::new(transfer::NEVER),
        change_lock: tokio::sync::Mutex::new(()),
    });
    let scrub_stats = Arc::new(ScrubStats::default());
    let scrubber = Scrubber::start(store.clone(), options.scrub_rate, scrub_stats.clone())
        .map_err(StartError::Threads)?;
    // Called when a reader or the scrub finds damage in the state database.
    let tell_state_damage = Arc::downgrade(&repair_source);
    store.state.on_damage(move |what| {
        tracing::error!(what, "the state database is corrupt and will be rebuilt");
        if let Some(repair_source) = tell_state_damage.upgrade() {
            repair_source.ask_restart("its state database is corrupt");
        }
    });

    let (confirm, read_index) = Confirm::new(
        options.self_id,
        raft.clone(),
        store.state.clone(),
        network.clone(),
        role.clone(),
        options.election_max,
    );

    raft.run();
    spawn(proposer.run());
    spawn(confirm.run());
    let (synchronized, clock_synchronized) = watch::channel(false);
    let clock_sync = ClockSync {
        self_id: options.self_id,
        clock: clock.clone(),
        raft: raft.clone(),
        network: network.clone(),
        log: store.log.clone(),
        synchronized,
    };
    spawn(clock_sync.run());
    let core_watch = CoreWatch {
        clock_synchronized,
        id: options.self_id,
        group: options.group.clone(),
        raft: raft.clone(),
        links,
        configured: options.nodes(),
        applied_term: applied_term_seen,
        newest: newest_seen,
        role: role_tx,
        fatal: fatal_tx,
        closing: closing.clone(),
    };
    spawn(core_watch.run());
    let settle = VotingRecovery {
        options: options.clone(),
        raft: raft.clone(),
        store: store.clone(),
        network: network.clone(),
        repair_source: repair_source.clone(),
        heard: heard.clone(),
        request_waits,
        vote,
        initial: voter_state,
        voter_state: voter_state_tx,
    };
    spawn(settle.run());
    let (removed_tx, removed) = watch::channel(false);
    let succession = PromptElection {
        self_id: options.self_id,
        raft: raft.clone(),
        links: network.links.clone(),
        lease: options.election_max,
        heard: heard.clone(),
        stream_ended,
        voter_state: voter_state_rx.clone(),
        removed: removed.clone(),
        repair_source: repair_source.clone(),
    };
    spawn(succession.run());
    let removal = Removal {
        options: options.clone(),
        raft: raft.clone(),
        store: store.clone(),
        network: network.clone(),
        heard: heard.clone(),
        repair_source: repair_source.clone(),
        voter_state: voter_state_rx.clone(),
        removed: removed_tx,
    };
    spawn(removal.run());
    let (quorum_tx, quorum_state) = watch::channel(QuorumState::Electing);
    let watch = quorum_state::Watch {
        group: options.group.clone(),
        id: options.self_id,
        join: options.join,
        raft: raft.clone(),
        network: network.clone(),
        lease: lease.clone(),
        heard: heard.clone(),
        removed: removed.clone(),
        voter_state: voter_state_rx.clone(),
        role: role.clone(),
        quorum_state: quorum_tx,
    };
    spawn(watch.run());
    let give_way = GiveWay {
        transfer: transfer.clone(),
        store: store.clone(),
        lease: lease.clone(),
        health: health.clone(),
    };
    spawn(give_way.run());
    let members = Members {
        options: options.clone(),
        raft: raft.clone(),
        store: store.clone(),
        network: network.clone(),
        transfer: transfer.clone(),
        repair_source: repair_source.clone(),
        voter_state: voter_state_rx.clone(),
        change_lock: tokio::sync::Mutex::new(()),
    };
    let members = Arc::new(members);
    spawn(finish_changes(members.clone(), role.clone()));
    let regions = Regions::new(
        members.clone(),
        proposer_handle.clone(),
        quorum_state.clone(),
    );
    let regions = Arc::new(regions);
    spawn(regions.clone().run());
    spawn(generations.run(lease.clone(), Arc::downgrade(&regions)));
    let levels = Levels {
        options: options.clone(),
        raft: raft.clone(),
        store: store.clone(),
        network: network.clone(),
        proposer: proposer_handle.clone(),
        role: role.clone(),
        raise_lock: tokio::sync::Mutex::new(()),
    };
    let (disk_tx, disk_trouble) = watch::channel(None);
    let upkeep = Upkeep {
        raft: raft.clone(),
        store: store.clone(),
        repair_source: repair_source.clone(),
        log_repair,
        transfer: transfer.clone(),
        flush_stall_max: options.flush_stall_max,
    };
    spawn(upkeep.run(damaged, disk_tx));
    tracing::info!(group = %options.group, member = options.self_id, %local, "member started");
    Ok(Parts {
        options,
        raft,
        store,
        forwarder,
        repair_source,
        proposer: proposer_handle,
        role,
        lease,
        health,
        heard,
        clock,
        quorum_state,
        read_index,
        fatal,
        voter_state: voter_state_rx,
        restart,
        disk_trouble,
        transfer,
        members,
        levels,
        regions,
        removed,
        scrubber,
        scrub_stats,
        local,
        server,
        closing,
        loop_load: crate::loop_load::spawn(),
        runtime: Mutex::new(None),
    })
}
