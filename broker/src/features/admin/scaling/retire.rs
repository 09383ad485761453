//! The stages of a retirement (requests 41027, 41029).

use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table::FEATURE_LEVEL_SCALING;
use raftmq_scaling::retire::{Retirement, Scope, Stage};
use raftmq_scaling::{ACTION_FIELD, BEGIN, CANCEL, FINISH};

use super::{Scaling, parse, unknown_action};
use crate::base::limits::check_length;
use crate::base::request::{Outcome, Refusal, field};
use crate::features::cluster::lifecycle::{retirement, set_retirement};
use crate::features::cluster::metadata_writer::require_level;

const NAME_BYTES_MAX: usize = 1024;

impl Scaling {
    /// A success does not say which stage was reached: the status does.
    pub(crate) async fn retire(&self, request: &RemotingCommand) -> Outcome {
        require_level(self.cx.state(), FEATURE_LEVEL_SCALING, "a retirement")?;
        let held = |_held| Refusal::busy("another step of the retirement is in progress");
        let _one_at_a_time = self.retiring.try_lock().map_err(held)?;
        let term = self.term()?;
        match (field(request, ACTION_FIELD), retirement(self.cx.state())) {
            (BEGIN, None) => {
                let (stage, since_ms) = (Stage::Draining, self.cx.now_ms());
                self.enter(term, Some(Retirement { stage, since_ms }))
                    .await?;
            }
            (CANCEL, Some(_)) => self.enter(term, None).await?,
            (FINISH, Some(old)) if old.stage < Stage::Retired => {
                let scope: Scope = parse(&request.body.to_bytes())?;
                let at = |stage| Some(Retirement { stage, ..old });
                self.enter(term, at(Stage::Sealed)).await?;
                let stage = match self.remaining(&scope).await?.is_empty() {
                    true => Stage::Retired,
                    false => Stage::Draining,
                };
                // In the term of the seal, so no other leader has lifted it since the count.
                self.enter(term, at(stage)).await?;
            }
            (BEGIN | CANCEL | FINISH, _) => {}
            (other, _) => return Err(unknown_action(other)),
        }
        self.cx.await_routes().await;
        Ok(RemotingCommand::success())
    }

    async fn enter(&self, term: u64, next: Option<Retirement>) -> Result<(), Refusal> {
        self.store(term, set_retirement(next.as_ref())).await?;
        tracing::info!(
            stage = ?next.map(|it| it.stage),
            "the broker group's retirement stage changed"
        );
        Ok(())
    }

    /// gRPC routes keep a silent broker group, so that its keys do not move. A retired one must go.
    pub(crate) fn forget(&self, request: &RemotingCommand) -> Outcome {
        let name = field(request, "brokerName");
        check_length("brokerName", name.len(), NAME_BYTES_MAX)?;
        self.cx.lifecycle.note_retired(name);
        Ok(RemotingCommand::success())
    }
}
