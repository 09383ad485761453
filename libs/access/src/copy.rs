//! Copies stored users and accounts from one broker group to another.

use raftmq_proto::command::Write;

use crate::change::Plan;
use crate::{Error, Row, Rules, Tables, rows};

/// Table, key and value of the rows of one user or account.
struct Copied(Vec<(u16, String, String)>);

impl Tables for Copied {
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let first = self.rows(table, key, 1)?.pop();
        Ok(first.filter(|it| it.0 == key).map(|it| it.1))
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>, Error> {
        let rows = self
            .0
            .iter()
            .filter(|it| it.0 == table && it.1.as_bytes() >= from);
        Ok(rows
            .take(max)
            .map(|it| (it.1.clone().into(), it.2.clone().into()))
            .collect())
    }
}

fn encode(writes: impl IntoIterator<Item = Write>) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let row = |it: Write| (it.table, text(&it.key), text(&it.value.unwrap_or_default()));
    let mut rows = Vec::from_iter(writes.into_iter().map(row));
    rows.sort();
    serde_json::json!(rows).to_string()
}

impl Rules {
    /// The key and value of each [`Change::Copy`](crate::Change::Copy) that would reproduce the
    /// stored rules. The values hold passwords.
    pub fn export(&self) -> Vec<(String, String)> {
        let (mut items, overrides) = (Vec::new(), &self.base.overrides);
        for (name, stored) in self.stored.iter() {
            let entries = stored.user.iter().flat_map(|it| it.policies.entries());
            let entries = entries.map(|entry| rows::put_entry(name, entry));
            let user = rows::put_user(name, stored.user.as_deref());
            items.push((format!("User:{name}"), encode(entries.chain([user]))));
        }
        for (name, account) in &overrides.accounts {
            items.push((
                format!("Account:{name}"),
                encode([rows::put_account(name, account.as_deref())]),
            ));
        }
        let white = overrides.white.iter().map(rows::put_white_list);
        items.extend(white.map(|it| ("WhiteList:global".to_owned(), encode([it]))));
        items
    }

    pub(crate) fn copy(&self, key: &str, value: &str) -> Plan {
        let malformed = || Error(format!("the copy of {key} is malformed"));
        let copied =
            Copied(serde_json::from_str(value).map_err(|_may_quote_a_secret| malformed())?);
        let overrides = rows::read_overrides(&copied)?;
        match key.split_once(':') {
            Some(("User", name)) => {
                match rows::read_user(&copied, name)?.ok_or_else(malformed)?.user {
                    Some(user) => self.store(&user),
                    None => {
                        let mut writes = match self.is_stored(name) {
                            true => self.delete_user(name)?,
                            false => Vec::new(),
                        };
                        writes.push(rows::put_user(name, None));
                        Ok(writes)
                    }
                }
            }
            Some(("Account", name)) => self.store_account(
                name,
                overrides
                    .accounts
                    .get(name)
                    .ok_or_else(malformed)?
                    .as_deref(),
            ),
            _ => Ok(vec![rows::put_white_list(
                &overrides.white.ok_or_else(malformed)?,
            )]),
        }
    }
}
