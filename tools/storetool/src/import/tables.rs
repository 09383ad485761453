//! What a Java broker keeps in `config/*.json`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, DelayOffsetSerializeWrapper, SubscriptionGroupConfig,
    SubscriptionGroupWrapper, TopicConfig, TopicConfigSerializeWrapper, from_json,
};
use serde::de::DeserializeOwned;

/// The tables, and notes for the import's report.
#[derive(Default)]
pub(super) struct Tables {
    /// By name.
    pub(super) topics: BTreeMap<String, TopicConfig>,
    /// By name.
    pub(super) groups: BTreeMap<String, SubscriptionGroupConfig>,
    /// By topic and group, then queue.
    pub(super) offsets: BTreeMap<(String, String), BTreeMap<i32, i64>>,
    /// Next offset of each delay level.
    pub(super) delays: BTreeMap<i32, i64>,
    pub(super) notes: Vec<String>,
}

impl Tables {
    /// Reads the files. Leaves out what has no name: RocketMQ stores that for clients that give none, and a member refuses it.
    pub(super) fn read(config: &Path) -> anyhow::Result<Tables> {
        let mut tables = Tables::default();
        let parsed: TopicConfigSerializeWrapper = tables.table(config, "topics.json")?;
        tables.topics = parsed.topic_config_table;
        tables.topics.remove("");
        for (name, topic) in &mut tables.topics {
            topic.topic_name.clone_from(name);
        }
        let parsed: SubscriptionGroupWrapper = tables.table(config, "subscriptionGroup.json")?;
        tables.groups = parsed.subscription_group_table;
        tables.groups.remove("");
        for (name, group) in &mut tables.groups {
            group.group_name.clone_from(name);
        }
        if !parsed.forbidden_table.is_empty() {
            tables.notes.push(format!(
                "the forbidden topics of {} consumer groups are not imported",
                parsed.forbidden_table.len()
            ));
        }
        let parsed: ConsumerOffsetSerializeWrapper = tables.table(config, "consumerOffset.json")?;
        for (name, queues) in parsed.offset_table {
            match name.split_once('@') {
                Some((topic, group)) if !topic.is_empty() && !group.is_empty() => {
                    let key = (topic.to_owned(), group.to_owned());
                    tables.offsets.insert(key, queues);
                }
                _ => tables.notes.push(format!(
                    "consumerOffset.json: {name:?} is not of the form topic@group"
                )),
            }
        }
        let parsed: DelayOffsetSerializeWrapper = tables.table(config, "delayOffset.json")?;
        tables.delays = parsed.offset_table;
        Ok(tables)
    }

    /// Reads a file; like the broker, its `.bak` when it is missing, empty or not readable.
    fn table<T: Default + DeserializeOwned>(
        &mut self,
        config: &Path,
        name: &str,
    ) -> anyhow::Result<T> {
        let mut wrong = None;
        for path in [config.join(name), config.join(format!("{name}.bak"))] {
            let bytes = match std::fs::read(&path) {
                Ok(bytes) if bytes.is_empty() => continue,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                read => read.with_context(|| format!("cannot read {}", path.display()))?,
            };
            match from_json(&bytes) {
                Ok(parsed) => {
                    if let Some(wrong) = wrong {
                        self.notes.push(format!("{wrong}; using its .bak file"));
                    }
                    return Ok(parsed);
                }
                Err(error) => wrong = Some(format!("{}: {error}", path.display())),
            }
        }
        match wrong {
            // An unreadable file is an error: without it, the offsets of all consumers may be lost.
            Some(wrong) => anyhow::bail!("{wrong}"),
            None => {
                self.notes.push(format!(
                    "{} is missing and was skipped",
                    config.join(name).display()
                ));
                Ok(T::default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// fastjson's integer keys, the fallback, and what is refused.
    #[test]
    fn reads_as_the_broker_does() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write(
            "consumerOffset.json",
            "{\n\t\"offsetTable\":{\"T@G\":{0:12,1:7\n\t\t},\"%RETRY%G@G\":{0:1}}\n}",
        );
        write("topics.json", "");
        write(
            "topics.json.bak",
            r#"{"topicConfigTable":{"T":{"readQueueNums":3,"topicName":"T","writeQueueNums":3}}}"#,
        );
        write("delayOffset.json", r#"{"offsetTable":{1:0,2:5}}"#);
        let tables = Tables::read(dir.path()).unwrap();
        assert_eq!(tables.topics["T"].read_queue_nums, 3);
        let offsets = &tables.offsets[&("T".to_owned(), "G".to_owned())];
        assert_eq!(offsets, &BTreeMap::from([(0, 12), (1, 7)]));
        assert_eq!(tables.delays[&2], 5);
        assert!(tables.notes[0].contains("subscriptionGroup.json is missing"));
        write("subscriptionGroup.json", "{");
        let error = Tables::read(dir.path()).err().unwrap().to_string();
        assert!(error.contains("subscriptionGroup.json"), "{error}");
    }
}
