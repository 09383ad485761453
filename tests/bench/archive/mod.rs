//! What the archive costs, and how fast it is read.

mod history;
mod sends;

use std::time::Duration;

use anyhow::{Context, Result};
use raftmq_tests::archive::retain;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::s3::{self, S3};
use raftmq_tests::suite::leave_out;
use raftmq_tests::wire::Connection;
use raftmq_tests::{archive, calls};
use tokio::runtime::Runtime;

use crate::rocket::QUEUES;

const MIB: u64 = 1 << 20;
const BODY_BYTES: usize = 1024;
/// The two sides in [`crate::samples`].
const SIDES: [&str; 2] = ["local", "archive"];

/// What all measurements share.
struct Setup<'a> {
    runtime: &'a Runtime,
    /// Added to each request to the bucket.
    delay: Duration,
    seconds: u64,
    rounds: u64,
    /// Only sends, and the replay from the S3 server.
    is_brief: bool,
}

pub(crate) fn tables(
    runtime: &Runtime,
    delay: Duration,
    seconds: u64,
    rounds: u64,
    is_brief: bool,
) -> Result<String> {
    if let Err(reason) = s3::find() {
        return leave_out(reason).map(|()| String::new());
    }
    let setup = Setup {
        runtime,
        delay,
        seconds,
        rounds,
        is_brief,
    };
    Ok(sends::table(&setup)? + &history::tables(&setup)?)
}

impl Setup<'_> {
    fn time(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    fn bucket(&self) -> Result<S3> {
        let s3 = S3::start()?;
        s3.proxy.set_delay(self.delay);
        Ok(s3)
    }

    /// Segments grow with the time, so that a short run also seals several.
    fn segment_bytes(&self) -> u64 {
        (4 * MIB * self.seconds).min(1024 * MIB)
    }

    /// Three members with these topics, which are archived if there is a bucket.
    fn group(&self, s3: Option<&S3>, trims: bool, topics: &[&str]) -> Result<Cluster> {
        let mut options = Options {
            segment_bytes: self.segment_bytes(),
            ..Options::stock().with("maxMessageSize", "131072")
        };
        if trims {
            options = options.prompt_retention().with("fileReservedTime", "0");
        }
        if let Some(s3) = s3 {
            options = s3.configure(options);
        }
        let mut cluster = Cluster::start(options)?;
        let broker: &mut Connection = &mut archive::to_leader(&mut cluster)?;
        for topic in topics {
            match s3 {
                Some(_) => retain(broker, topic, QUEUES, "30d")?,
                None => calls::create_topic(broker, topic, QUEUES)?,
            }
            cluster.wait_topic(topic)?;
        }
        Ok(cluster)
    }
}

fn processes(cluster: &Cluster) -> Vec<u32> {
    let members = cluster.members.iter().flat_map(|it| &it.process);
    members.map(|it| it.pid()).collect()
}

fn median<T: PartialOrd + Copy>(values: impl IntoIterator<Item = T>) -> Result<T> {
    let mut values: Vec<T> = values.into_iter().collect();
    values.sort_by(|a, b| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
    values.get(values.len() / 2).copied().context("no value")
}

/// The indexes of two sides, in the order of a round.
fn order(round: u64) -> [usize; 2] {
    [[0, 1], [1, 0]][usize::from(round % 2 == 1)]
}
