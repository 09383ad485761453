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
    let row = |name: &str, from: &str, to: &str| format!("{name:<32} {from:<8} {to:<8}");
    let (from, to) = (format!("n{}", done.from), format!("n{}", done.to));
    let head = row("#Broker Name", "#From", "#To");
    call.print_lines(|| json!(done), [head, row(&done.broker_name, &from, &to)])
}
