//! `transferLeader`: hands the leadership of a broker group to another member.

use serde_json::json;

use super::{Call, Command, clusters, member_id};

pub(crate) const COMMAND: Command = command! {
    "transferLeader" as "TransferLeaderCommand" => run,
    "Transfer the leadership of a broker group to another member.",
    use clusters::MEMBER,
    use clusters::GROUP,
    "i" "memberId" Optional
        "the new leader, such as n1 (default: the member with the longest log)",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let to = call.given.value("i").map(member_id).transpose()?;
    let address = clusters::any_member(call.admin, call.given).await?;
    let done = call.admin.transfer_leader(&address, to).await?;
    if !call.json(|| json!(done))? {
        writeln!(
            call.out,
            "{:<32} {:<8} {:<8}",
            "#Broker Name", "#From", "#To"
        )?;
        writeln!(
            call.out,
            "{:<32} {:<8} {:<8}",
            done.broker_name,
            format!("n{}", done.from),
            format!("n{}", done.to)
        )?;
    }
    Ok(())
}
