//! Object storage in memory, for tests and the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;

use crate::{Error, Listed, Objects, Result};

/// A bucket without faults. Clones share their objects, which a test may change.
#[derive(Clone, Default)]
pub struct Memory(pub Arc<Mutex<BTreeMap<String, Bytes>>>);

impl Objects for Memory {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.0.lock().insert(name.to_owned(), parts.concat().into());
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let bytes = self.0.lock().get(name).cloned();
            let bytes = bytes.ok_or_else(|| Error::Missing(name.to_owned()))?;
            let Range { start, end } = range.unwrap_or(0..u64::MAX);
            let within = |at: u64| at.min(bytes.len() as u64) as usize;
            Ok(bytes.slice(within(start)..within(end)))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.0.lock().remove(name);
            Ok(())
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        let (objects, prefix) = (self.0.lock(), format!("{directory}/"));
        let below = objects.iter().filter(|(name, _)| name.starts_with(&prefix));
        let listed = below.map(|(name, bytes)| {
            Ok(Listed {
                name: name.clone(),
                bytes: bytes.len() as u64,
            })
        });
        stream::iter(listed.collect::<Vec<_>>()).boxed()
    }

    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let objects = self.0.lock();
            let tops = objects.keys().filter_map(|name| name.split_once('/'));
            let tops: BTreeSet<_> = tops.map(|(top, _)| top.to_owned()).collect();
            Ok(tops.into_iter().collect())
        })
    }
}
