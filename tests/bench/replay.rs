//! A consumer of RocketMQ's protocol that does nothing but pull. Like RocketMQ's own, it keeps one
//! connection, and has one pull of 32 messages in flight per queue.
//!
//! It shares the cores with the servers, so it reads only the headers of the responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use raftmq_proto::code::request::PULL_MESSAGE;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header, PullMessageRequestHeader, PullMessageResponseHeader};
use raftmq_proto::message::pull_sys_flag::SUBSCRIPTION;

use crate::rocket::{PATIENCE, QUEUES};
use crate::work::Outcome;

const BUFFER: usize = 256 * 1024;
const BODY_BYTES: u64 = 1024;

pub(crate) struct Replayer {
    socket: BufReader<TcpStream>,
    /// Requests that go out before the next read from the socket.
    unsent: Vec<u8>,
    pub(crate) used: Instant,
}

impl Replayer {
    pub(crate) fn connect(leader: &str) -> Result<Replayer> {
        let socket = TcpStream::connect(leader)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(Replayer {
            socket: BufReader::with_capacity(BUFFER, socket),
            unsent: Vec::new(),
            used: Instant::now(),
        })
    }

    /// Reads the topics from their start, one after the other.
    pub(crate) fn replay<'a>(
        &mut self,
        topics: impl Iterator<Item = &'a String>,
    ) -> Result<Outcome> {
        let (started, mut messages) = (Instant::now(), 0);
        for topic in topics {
            messages += self.read(topic).with_context(|| format!("pull {topic}"))?;
        }
        ensure!(messages > 0, "no message was replayed");
        self.used = Instant::now();
        Ok(Outcome {
            messages,
            time: started.elapsed(),
            ..Outcome::default()
        })
    }

    fn read(&mut self, topic: &str) -> Result<u64> {
        (0..QUEUES).for_each(|queue| self.pull(topic, queue, 0));
        let (mut open, mut count, mut bytes) = (QUEUES, 0, 0);
        while open > 0 {
            let (response, body) = self.response()?;
            ensure!(
                response.code == 0,
                "code {}: {:?}",
                response.code,
                response.remark
            );
            let header = PullMessageResponseHeader::decode(&response.ext_fields)?;
            bytes += body as u64;
            if header.next_begin_offset < header.max_offset {
                self.pull(topic, response.opaque, header.next_begin_offset);
            } else {
                (open, count) = (open - 1, count + u64::try_from(header.max_offset)?);
            }
        }
        ensure!(
            bytes > count * BODY_BYTES,
            "{count} messages in {bytes} bytes"
        );
        Ok(count)
    }

    fn pull(&mut self, topic: &str, queue_id: i32, queue_offset: i64) {
        let header = PullMessageRequestHeader {
            consumer_group: "replay".to_owned(),
            topic: topic.to_owned(),
            queue_id,
            queue_offset,
            max_msg_nums: 32,
            sys_flag: SUBSCRIPTION,
            subscription: Some("*".to_owned()),
            expression_type: Some("TAG".to_owned()),
            ..PullMessageRequestHeader::default()
        };
        let mut request = RemotingCommand::request(PULL_MESSAGE).with_header(&header);
        request.opaque = queue_id;
        self.unsent.extend_from_slice(&request.encode());
    }

    /// The next response without its body, and the body's length.
    fn response(&mut self) -> Result<(RemotingCommand, usize)> {
        let (mut length, mut word) = ([0; 4], [0; 4]);
        self.fill()?;
        self.socket.read_exact(&mut length)?;
        self.socket.read_exact(&mut word)?;
        let mut head = vec![0; 4 + (u32::from_be_bytes(word) & 0xFF_FFFF) as usize];
        head[..4].copy_from_slice(&word);
        self.socket.read_exact(&mut head[4..])?;
        let body = (u32::from_be_bytes(length) as usize).checked_sub(head.len());
        let body = body.context("a header is longer than its frame")?;
        let mut left = body;
        while left > 0 {
            let skipped = self.fill()?.min(left);
            self.socket.consume(skipped);
            left -= skipped;
        }
        Ok((RemotingCommand::decode(head.into())?, body))
    }

    fn fill(&mut self) -> Result<usize> {
        if self.socket.buffer().is_empty() {
            self.socket.get_mut().write_all(&self.unsent)?;
            self.unsent.clear();
        }
        let available = self.socket.fill_buf()?.len();
        ensure!(available > 0, "the server has closed the connection");
        Ok(available)
    }
}
