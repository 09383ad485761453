//! `consumerStatus`: what each member of a consumer group says of itself, and whether they agree.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use raftmq_client::Admin;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::{ConsumerRunningInfo, to_json};
use serde_json::{Value, json};

use super::{Call, Command, running_info};
use crate::command::diagnose::Diagnosis;
use crate::command::message_text::visible;
use crate::command::one_line;
use crate::text::version_name;

pub(super) const COMMAND: Command = command! {
    "consumerStatus" as "ConsumerStatusSubCommand" => run,
    "Query consumer's internal data structure.",
    "g" "consumerGroup" Required "consumer group name",
    "i" "clientId" Optional "The consumer's client id",
    "b" "brokerAddr" Optional "broker address",
    "s" "jstack" Flag "Run jstack command in the consumer progress",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let group = call.given.required("g");
    let (admin, stacks) = (call.admin, call.given.has("s"));
    if let Some(client_id) = call.given.value("i") {
        let info = ask(admin, stacks, group, client_id).await?;
        return call.print(|| as_json(&info), &running_info::text(&info));
    }
    let connection = match call.given.value("b") {
        Some(address) => call.admin.consumer_connection_at(address, group).await?,
        None => call.admin.consumer_connection(group).await?,
    };
    let now_ms = now_ms();
    let mut members = BTreeMap::new();
    let mut silent = 0;
    for client in &connection.connection_set {
        match ask(admin, stacks, group, &client.client_id).await {
            Ok(info) => drop(members.insert(client.client_id.clone(), info)),
            // A client that does not answer does not hide the rows of the others.
            Err(error) => {
                silent += 1;
                eprintln!("{}: {}", visible(&client.client_id), one_line(&error));
            }
        }
    }
    let diagnosis = Diagnosis::of_group(admin, group).await?;
    let differs = diagnosis
        .findings()
        .any(|it| it.id == "subscriptions_differ");
    let same = diagnosis.has_report.then_some(!differs);
    let stuck = diagnosis
        .findings()
        .filter(|it| it.id.starts_with("queue_"));
    let stuck = Vec::from_iter(stuck.map(|it| &it.what));
    let told = || {
        let members: BTreeMap<&str, Value> = members
            .iter()
            .map(|(client_id, info)| (client_id.as_str(), as_json(info)))
            .collect();
        json!({"members": members, "sameSubscription": same, "stuck": stuck})
    };
    if !call.json(told)? {
        writeln!(
            call.out,
            "{:<10} {:<40} {:<20} #ConsumerRunningInfoFile",
            "#Index", "#ClientId", "#Version"
        )?;
        for (index, (client_id, info)) in members.iter().enumerate() {
            let version = connection
                .connection_set
                .iter()
                .find(|client| client.client_id == *client_id)
                .map_or(0, |client| client.version);
            let file = file_of(now_ms, client_id);
            save(&file, &running_info::text(info))?;
            writeln!(
                call.out,
                "{:<10} {:<40} {:<20} {}",
                index + 1,
                visible(client_id),
                version_name(version),
                file.display()
            )?;
        }
        let verdict = match same {
            Some(true) => "Same subscription in the same group of consumer",
            Some(false) => "WARN: Different subscription in the same group of consumer!!!",
            None => "The subscriptions were not compared",
        };
        writeln!(call.out, "\n\n{verdict}")?;
        if same == Some(true) && diagnosis.findings().all(|it| it.id == "consumers_slow") {
            writeln!(call.out, "\nRebalance OK")?;
        }
        for line in diagnosis.lines() {
            writeln!(call.out, "{line}")?;
        }
    }
    anyhow::ensure!(silent == 0, "{silent} consumer(s) did not respond");
    Ok(())
}

async fn ask(
    admin: &Admin,
    stacks: bool,
    group: &str,
    id: &str,
) -> anyhow::Result<ConsumerRunningInfo> {
    let info = match stacks {
        true => admin.consumer_running_info_with_stacks(group, id).await,
        false => admin.consumer_running_info(group, id).await,
    };
    Ok(info?)
}

fn as_json(info: &ConsumerRunningInfo) -> Value {
    serde_json::from_slice(&to_json(info)).unwrap_or_default()
}

/// The file for a client's running info. It lies below the working directory, whatever characters
/// the client id has.
fn file_of(now_ms: i64, client_id: &str) -> PathBuf {
    let name = client_id.replace(['/', '\\', '\0'], "_");
    let name = match name.trim_start_matches('.') {
        "" => "_",
        name => name,
    };
    Path::new(&now_ms.to_string()).join(name)
}

fn save(file: &Path, text: &str) -> anyhow::Result<()> {
    let written = file
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(file, text));
    let file = file.display();
    written.map_err(|error| anyhow::anyhow!("cannot write {file}: {error}; --json prints instead"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_stay_in_their_folder() {
        for (client_id, file) in [
            ("10.0.0.1@7", "5/10.0.0.1@7"),
            ("../../x", "5/_.._x"),
            ("..", "5/_"),
            ("/etc/x", "5/_etc_x"),
        ] {
            assert_eq!(file_of(5, client_id), Path::new(file), "{client_id}");
        }
    }
}
