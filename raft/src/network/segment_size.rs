//! Finds the segment size of a leader that does not state it, as versions up to 0.9.0 do.
//!
//! Logs with different segment sizes agree until the smaller segment is full. If the odd member
//! leads at that time, every follower fails. So an empty member takes no entries before it knows.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{Identity, Lane, Links};
use crate::pb;
use crate::seed::{BEGIN_WITHIN, RELEASE};

/// The group's segment size, once a leader was asked for it.
#[derive(Default)]
pub(super) struct SegmentSize(Mutex<Option<u64>>);

impl SegmentSize {
    /// Returns 0 if the leader has no way to tell.
    pub(super) async fn of(
        self: Arc<Self>,
        leader: u64,
        identity: Arc<Identity>,
        links: Arc<Links>,
    ) -> Result<u64, Status> {
        // The task continues if the leader gives up, so that its next attempt finds the result.
        let task = crate::runtime::spawn(async move {
            // A leader keeps few checkpoints, so only one request is in flight.
            let mut known = self.0.try_lock().map_err(|_busy| "no response yet")?;
            if let Some(known) = *known {
                return Ok(known);
            }
            let asked = timeout(BEGIN_WITHIN, ask(leader, &identity, &links)).await;
            let size = asked
                .map_err(|_elapsed| "no response")?
                .map_err(|it| it.message().to_owned())?;
            Ok(*known.insert(size))
        });
        let outcome = task.await.unwrap_or_else(|it| Err(it.to_string()));
        outcome.map_err(|why| {
            Status::unavailable(format!(
                "this new member cannot read the mappedFileSizeCommitLog of n{leader}: {why}"
            ))
        })
    }
}

/// Those versions name the size only in the plan of a seeding.
async fn ask(leader: u64, identity: &Identity, links: &Links) -> Result<u64, Status> {
    let mut client = links.link(leader, Lane::Bulk).client()?;
    let hello = || Some(identity.hello(leader));
    let survey = client.survey(pb::SurveyRequest {
        hello: hello(),
        trouble: None,
    });
    // A group that is being formed has no state to seed from, and may need this member to get one.
    if survey.await?.into_inner().applied.is_none() {
        return Ok(0);
    }
    let begin = client.seed_begin(pb::SeedBeginRequest {
        hello: hello(),
        seed: 0,
    });
    let plan = match begin.await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(0),
        outcome => outcome?.into_inner(),
    };
    let release = client.seed_log(pb::SeedLogRequest {
        hello: hello(),
        seed: plan.seed,
        position: RELEASE,
    });
    if let Ok(chunks) = release.await {
        drop(chunks.into_inner().message().await);
    }
    Ok(plan.segment_bytes)
}
