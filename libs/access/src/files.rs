//! The combined content of a server's ACL files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::account::Account;
use crate::address::WhiteList;
use crate::plain::AclFile;

/// The `dataVersion` of an ACL file; zeros if it has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileVersion {
    /// The file.
    pub path: String,
    /// Counts the changes that RocketMQ has made to the file.
    pub counter: i64,
    /// When the last of them was made, in ms since the epoch.
    pub timestamp: i64,
}

/// The accounts and the white list of all ACL files.
#[derive(Debug, Default)]
pub struct Files {
    pub(crate) accounts: BTreeMap<String, Arc<Account>>,
    pub(crate) white: WhiteList,
    pub(crate) versions: Vec<FileVersion>,
    pub(crate) warnings: Vec<String>,
}

impl Files {
    /// Adds a file. White lists add up; of two accounts with one key, the first counts.
    pub(crate) fn add(&mut self, path: &Path, file: &AclFile) {
        let path = path.display().to_string();
        let located = |(line, text): &(usize, String)| format!("{path}, line {line}: {text}");
        self.warnings.extend(file.warnings.iter().map(located));
        self.white.extend(&file.white);
        for account in &file.accounts {
            let name = &account.name;
            if self.accounts.contains_key(name) {
                let text = format!(
                    "{path}: account {name} is ignored, because an earlier file defines it"
                );
                self.warnings.push(text);
            } else {
                self.accounts.insert(name.clone(), account.clone().into());
            }
        }
        let (counter, timestamp) = file.version;
        self.versions.push(FileVersion {
            path,
            counter,
            timestamp,
        });
    }

    /// The version of each file.
    pub fn versions(&self) -> &[FileVersion] {
        &self.versions
    }
}
