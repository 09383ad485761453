//! Tests of the crate through its public API, with a map in place of the replicated tables.

mod changes;
mod files;
mod model;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use raftmq_proto::body::{PolicyEntryInfo, PolicyInfo, UserInfo};

use crate::{Change, Error, Files, Local, Row, Rules, Tables, plain};

#[derive(Default)]
struct Memory {
    rows: BTreeMap<(u16, Vec<u8>), Vec<u8>>,
    rows_read: Cell<usize>,
}

impl Tables for Memory {
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.rows.get(&(table, key.to_vec())).cloned())
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>, Error> {
        let rows = self.rows.range((table, from.to_vec())..(table + 1, vec![]));
        let rows = rows.map(|((_, key), value)| (key.clone(), value.clone()));
        let rows: Vec<Row> = rows.take(max).collect();
        self.rows_read.set(self.rows_read.get() + rows.len());
        Ok(rows)
    }
}

/// A group with one member.
#[derive(Default)]
struct Member {
    tables: Memory,
    rules: Rules,
}

impl Member {
    fn new(local: Local) -> Member {
        Member {
            rules: Rules::new(local),
            ..Member::default()
        }
    }

    /// Returns the number of writes.
    fn change(&mut self, change: &Change) -> Result<usize, Error> {
        let writes = self.rules.plan(change, 1)?;
        for write in &writes {
            let key = (u16::try_from(write.table).unwrap(), write.key.clone());
            match &write.value {
                Some(value) => self.tables.rows.insert(key, value.clone()),
                None => self.tables.rows.remove(&key),
            };
        }
        self.rules = self.rules.with_rows(&self.tables)?;
        Ok(writes.len())
    }

    /// Makes a change, and checks that a repeat succeeds and writes nothing.
    fn twice(&mut self, change: &Change) {
        self.change(change).unwrap();
        assert_eq!(self.change(change), Ok(0), "{change:?}");
    }

    fn rejects(&mut self, change: &Change, part: &str) {
        let error = self.change(change).unwrap_err().to_string();
        assert!(error.contains(part), "{part} in {error}");
    }

    fn restarted(&self) -> Rules {
        let rules = Rules::new(self.rules.base.local.clone());
        rules.with_rows(&self.tables).unwrap()
    }
}

/// A configuration with `aclEnable` and one ACL file.
fn with_file(text: &str) -> Local {
    let mut files = Files::default();
    let file = plain::acl_file(text.as_bytes()).unwrap().unwrap();
    files.add(Path::new("acl.yml"), &file);
    Local {
        files: Arc::new(files),
        accounts: true,
        ..Local::default()
    }
}

fn info(name: &str, password: &str, kind: &str, status: &str) -> UserInfo {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    UserInfo {
        password: given(password),
        user_status: given(status),
        user_type: given(kind),
        username: name.to_owned(),
    }
}

fn create(name: &str, kind: &str) -> Change {
    Change::CreateUser(info(name, "s3cret-word", kind, ""))
}

fn entry(decision: &str, actions: &str, resource: &str, sources: &str) -> PolicyEntryInfo {
    let list = |text: &str| text.split_terminator(',').map(str::to_owned).collect();
    PolicyEntryInfo {
        actions: list(actions),
        decision: decision.to_owned(),
        resource: resource.to_owned(),
        source_ips: list(sources),
    }
}

fn put(name: &str, policy_type: &str, entries: Vec<PolicyEntryInfo>) -> Change {
    let policy = PolicyInfo {
        entries,
        policy_type: Some(policy_type.to_owned()),
    };
    Change::PutPolicies(name.to_owned(), vec![policy])
}
