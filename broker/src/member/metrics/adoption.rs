//! The metrics of an adoption, which only the leader has.

use raftmq_server::Page;

use crate::features::messaging::adoption::Adoption;

pub(super) fn write_adoption(page: &mut Page, adoption: &Adoption) {
    let Ok(status) = adoption.status() else {
        return;
    };
    let help = "1 for the stage of the adoption.";
    let stage = status.row.stage.to_string();
    page.gauge("raftmq_adoption_stage", help, &[("stage", &stage)], 1u64);
    let help = "Messages that were copied from the adopted broker.";
    page.gauge("raftmq_adoption_copied_messages", help, &[], status.copied);
    if let Some(lag) = status.lag {
        let help = "Messages of the adopted broker that were left after the last round of copying.";
        page.gauge("raftmq_adoption_lag_messages", help, &[], lag);
    }
    metrics! { page, &[];
        gauge "raftmq_adoption_issues" = status.issues.len(),
            "Issues of the adoption that need an operator.";
        counter "raftmq_adoption_strays_total" = status.strays,
            "Sends that the adopted broker acknowledged after the cut.";
    }
}
