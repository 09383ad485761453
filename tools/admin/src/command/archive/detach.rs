//! `detachArchive`: makes a broker group forget an archive that is gone or no longer wanted.

use std::time::Duration;

use anyhow::ensure;
use raftmq_proto::code::request::RAFT_DETACH_ARCHIVE;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::status::write_topics;
use super::{ask, place, size};
use crate::command::message_text::visible;
use crate::command::{Call, Command, clusters};

const DETACHED_WITHIN: Duration = Duration::from_secs(60);

pub(super) const COMMAND: Command = command! {
    "detachArchive" as "DetachArchiveCommand" => run,
    "Make a broker group forget its archive and backup. The objects stay.",
    use clusters::GROUP,
    use clusters::MEMBER,
    "" "confirm" Flag
        "detach the archive, which cannot be undone; without it, only show the effect",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, is_confirmed) = (call.admin, call.given.has("confirm"));
    let address = clusters::any_member(admin, call.given).await?;
    let status = ask(admin, &address, true).await?;
    let place = place(&status);
    let is_detached = is_confirmed && place.is_some();
    if is_detached {
        let request = RemotingCommand::request(RAFT_DETACH_ARCHIVE);
        admin.invoke(&address, request, DETACHED_WITHIN).await?;
    }
    let messages: u64 = status.topics.iter().map(|it| it.messages).sum();
    let as_json = || {
        json!({
            "detached": is_detached,
            "objects": place,
            "bytes": status.bytes,
            "messages": messages,
            "backup": status.backup.is_some(),
            "topics": status.topics,
        })
    };
    if !call.json(as_json)? {
        let Some(place) = &place else {
            return Ok(writeln!(call.out, "the broker group has no archive")?);
        };
        let verb = if is_detached {
            "has forgotten"
        } else {
            "would forget"
        };
        let backup = status.backup.as_ref().map_or("", |_| " and its backup");
        let size = size(status.bytes);
        writeln!(
            call.out,
            "the broker group {verb} {size} of history with {messages} message(s){backup}"
        )?;
        write_topics(call.out, &status.topics)?;
        let place = visible(place);
        writeln!(call.out, "messages that are still local stay readable")?;
        writeln!(call.out, "the objects below {place} stay")?;
    }
    ensure!(
        is_confirmed || place.is_none(),
        "nothing was changed: add --confirm to detach the archive, which cannot be undone"
    );
    Ok(())
}
