//! Typed views of the replicated KV namespaces. A table states its encoding once, and never changes
//! it: stores and members of earlier versions have the same rows.

use std::sync::Arc;

use raftmq_proto::command::Op;
use raftmq_store::State;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A namespace whose values are of type `V`. A value that cannot be decoded counts as absent.
pub(crate) struct Table<V> {
    pub(crate) namespace: &'static str,
    pub(crate) encode: fn(&V) -> Vec<u8>,
    pub(crate) decode: fn(&[u8]) -> Option<V>,
}

impl<V: Serialize + DeserializeOwned> Table<V> {
    pub(crate) const fn json(namespace: &'static str) -> Self {
        Table {
            namespace,
            encode: |it| serde_json::json!(it).to_string().into_bytes(),
            decode: |it| serde_json::from_slice(it).ok(),
        }
    }
}

impl Table<(u64, i64)> {
    /// Two big-endian numbers.
    pub(crate) const fn pairs(namespace: &'static str) -> Self {
        Table {
            namespace,
            encode: |it| [it.0.to_be_bytes(), it.1.to_be_bytes()].concat(),
            decode: |it| {
                let (first, rest) = it.split_first_chunk()?;
                Some((
                    u64::from_be_bytes(*first),
                    i64::from_be_bytes(*rest.first_chunk()?),
                ))
            },
        }
    }
}

impl Table<()> {
    /// Keys with empty values.
    pub(crate) const fn set(namespace: &'static str) -> Self {
        Table {
            namespace,
            encode: |()| Vec::new(),
            decode: |_| Some(()),
        }
    }
}

impl<V> Table<V> {
    pub(crate) fn get(&self, state: &State, key: &str) -> Option<V> {
        (self.decode)(&state.kv(self.namespace, key)?)
    }

    pub(crate) fn has(&self, state: &State, key: &str) -> bool {
        state.kv(self.namespace, key).is_some()
    }

    /// All keys, in no particular order.
    pub(crate) fn keys(&self, state: &State) -> Vec<Arc<str>> {
        Vec::from_iter(state.kv_of(self.namespace).into_iter().map(|it| it.0))
    }

    /// All rows, in no particular order.
    pub(crate) fn rows(&self, state: &State) -> impl Iterator<Item = (Arc<str>, V)> + use<V> {
        let (rows, decode) = (state.kv_of(self.namespace).into_iter(), self.decode);
        rows.filter_map(move |(key, value)| Some((key, decode(&value)?)))
    }

    /// The operation that stores a value, or deletes the row.
    pub(crate) fn write(&self, key: &str, value: Option<&V>) -> Op {
        Op::set_kv(self.namespace, key, value.map(self.encode))
    }

    pub(crate) fn put(&self, key: &str, value: &V) -> Op {
        self.write(key, Some(value))
    }

    pub(crate) fn delete(&self, key: &str) -> Op {
        self.write(key, None)
    }
}
