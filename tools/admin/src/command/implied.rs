//! Supplies `-g` or `-c` where only one broker group or one cluster could be meant.

use std::collections::BTreeSet;

use raftmq_client::Admin;
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;

use super::Command;
use crate::known_groups;
use crate::options::{self, Given, Need, Refused};

/// These commands can destroy data. Naming their target guards against a wrong `NAMESRV_ADDR`.
const DESTRUCTIVE: [&str; 8] = [
    "delete", "detach", "forget", "purge", "remove", "replace", "reset", "retire",
];

/// The option that may be omitted, and what it names.
fn option(command: &Command) -> Option<(&'static str, &'static str)> {
    let mut needed = command
        .own_options
        .iter()
        .filter(|it| it.need != Need::Optional);
    let found = needed.find_map(|it| match (it.short, it.long) {
        ("g", "brokerName") => Some(("-g", "broker group")),
        ("c", "cluster" | "clusterName") => Some(("-c", "cluster")),
        _ => None,
    });
    found.filter(|_| !DESTRUCTIVE.iter().any(|it| command.name.starts_with(it)))
}

pub(super) fn help(command: &Command) -> String {
    option(command)
        .map(|(option, what)| format!("{option} may be omitted if there is only one {what}.\n"))
        .unwrap_or_default()
}

/// The arguments with a name for the omitted option, unless something else is wrong with them.
pub(crate) fn with(command: &Command, arguments: &[String], name: &str) -> Option<Given> {
    let implied = [format!("{}={name}", option(command)?.0)];
    options::parse(&command.options(), &[&implied, arguments].concat()).ok()
}

/// The arguments with the only name. A broker group that is down counts too.
pub(crate) async fn resolve(
    admin: &Admin,
    command: &Command,
    arguments: &[String],
    missing: &Refused,
) -> anyhow::Result<Given> {
    let absent = known_groups::unlisted(admin, AUTO_CREATE_TOPIC).await?;
    let listed = admin.cluster_info().await?.broker_addr_table;
    let groups = absent
        .iter()
        .map(|it| (it.0, &it.1.cluster))
        .chain(listed.iter().map(|it| (it.0, &it.1.cluster)));
    let (option, what) = option(command).unwrap_or_default();
    let names = Vec::from_iter(BTreeSet::from_iter(
        groups.map(|(group, cluster)| if option == "-g" { group } else { cluster }),
    ));
    let given = match names[..] {
        [only] => with(command, arguments, only),
        _ => None,
    };
    given.ok_or_else(|| anyhow::anyhow!("{missing}; the {what}s are {names:?}"))
}
