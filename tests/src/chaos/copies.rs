//! A link that copies a topic of the run. The cluster is its own source, so every fault hits both
//! of its ends.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::archive::Archive;
use super::run::RECOVERED_WITHIN;
use crate::calls;
use crate::figures::say;
use crate::readback::read_topic;
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::Connection;

const COPY: &str = "ChaosCopy";
const STEP: Duration = Duration::from_millis(200);

/// A link whose source topic is archived, in a secured cluster.
pub struct Copies {
    topic: &'static str,
    queues: i32,
}

impl Copies {
    /// Creates the destination topic, the link and its user.
    pub fn start(subject: &mut dyn Subject, topic: &'static str, queues: i32) -> Result<Copies> {
        Archive::retain(subject, COPY, queues)?;
        let (source, user) = (subject.nameserver_addresses(), "-u link -p link-password");
        for line in [
            format!("createUser {user}"),
            format!("createAcl -s User:link -a Sub,Get -d Allow -r Topic:{topic},Group:link-*"),
            format!("updateLink -l chaos -f {source} -t {topic}={COPY} {user}"),
        ] {
            subject.cluster()?.configure(&line)?;
        }
        Ok(Copies { topic, queues })
    }

    /// Requires that the destination has each message of the source once, and in order.
    pub fn finish(&self, subject: &mut dyn Subject) -> Result<()> {
        let leader = &subject.addresses()[subject.leader()?];
        let source = read_topic(leader, self.topic, self.queues)?;
        for (queue, original) in &source.queues {
            wait_ok("the link to catch up", RECOVERED_WITHIN, STEP, || {
                let end = calls::max_offset(&mut Connection::open(leader)?, COPY, *queue)?;
                ensure!(end >= original.max, "it is at {end} of {}", original.max);
                Ok(())
            })?;
        }
        let copies = read_topic(leader, COPY, self.queues)?;
        for ((queue, original), copied) in source.queues.iter().zip(copies.queues.values()) {
            let count = original.messages.len();
            ensure!(
                copied.messages.len() >= count,
                "queue {queue} is incomplete"
            );
            for (sent, copy) in original.messages.iter().zip(&copied.messages) {
                let is_same = copy.intact && copy.key == sent.key;
                ensure!(is_same, "queue {queue} has {copy:?} for {sent:?}");
            }
        }
        ensure!(!source.is_empty(), "the source is empty");
        say(format!("  the link has copied {} messages", source.len()));
        Ok(())
    }
}
