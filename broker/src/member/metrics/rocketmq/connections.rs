//! Gauges of the broker group's clients.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use raftmq_server::Page;

use super::{flag, is_system_group, labels_of, largest};
use crate::dispatch::Dispatch;
use crate::features::cluster::peers;

/// Blocks while it asks the other members; a scrape has a thread of its own.
pub(super) fn write(page: &mut Page, dispatch: &Dispatch, limit: usize) {
    let (clients, (sender, receiver)) = (Arc::clone(&dispatch.clients), mpsc::channel());
    let census = async move { drop(sender.send(clients.census().await)) };
    dispatch.cx.runtime.spawn(census);
    let (mut producers, mut consumers) = (BTreeMap::new(), BTreeMap::new());
    let census = receiver.recv_timeout(peers::PATIENT * 2);
    for client in census.unwrap_or_default() {
        let software = (client.language, version_label(client.version));
        let count: &mut u64 = match client.mode {
            Some(mode) => consumers.entry((client.group, mode, software)).or_default(),
            None => producers.entry(software).or_default(),
        };
        *count += 1;
    }
    for (key, count) in largest(producers, limit) {
        let labels = labels_of(&key, software_labels);
        let help = "Producers, counted in each of their groups.";
        page.gauge("rocketmq_producer_connections", help, &labels, count);
    }
    for (key, count) in largest(consumers, limit) {
        let labels = labels_of(&key, |(group, mode, software)| {
            let mut labels = software_labels(software);
            labels.extend([
                ("consume_mode", mode.as_str()),
                ("consumer_group", group.as_str()),
                ("is_system", flag(is_system_group(group))),
            ]);
            labels
        });
        let help = "Consumers, by consumer group.";
        page.gauge("rocketmq_consumer_connections", help, &labels, count);
    }
}

fn software_labels((language, version): &(String, String)) -> super::Labels<'_> {
    vec![
        ("language", language.as_str()),
        ("protocol_type", "remoting"),
        ("version", version.as_str()),
    ]
}

/// From 4.0.0 on, RocketMQ numbers each version with single digits, and its snapshot before it.
fn version_label(number: i32) -> String {
    match number {
        ..212 => "v3".to_owned(),
        212..612 => {
            let digits = 400 + (number - 212) / 2;
            let (major, minor, patch) = (digits / 100, digits / 10 % 10, digits % 10);
            let snapshot = if number % 2 == 0 { "_snapshot" } else { "" };
            format!("v{major}_{minor}_{patch}{snapshot}")
        }
        612.. => "higher_version".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_rocketmqs_names() {
        let labels = [i32::MIN, 213, 409, 412, 479, 611, i32::MAX].map(version_label);
        let expected = "v3 v4_0_0 v4_9_8 v5_0_0_snapshot v5_3_3 v5_9_9 higher_version";
        assert_eq!(labels.join(" "), expected);
    }
}
