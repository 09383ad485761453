//! A blocking client that fetches a member's state and log from outside the group, for backups.
//! It sends only requests that seeding sends too, so it works with members of earlier versions.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use raftmq_store::{LogBase, LogId};
use raftmq_tls::MemberTls;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::Pace;
use super::plan::{Goal, SILENCE, entry_id, next};
use super::receive::{BEGIN_WITHIN, choose};
use super::source::RELEASE;
use crate::encoding::newest_membership;
use crate::network::{Identity, Lane, Links, OUTSIDER, cause};
use crate::options::Peer;
use crate::pb;
use crate::pb::raft_client::RaftClient;
use crate::read_index::is_quorum;

/// Timeout of requests that do not wait for the member's disk.
const RESPOND_WITHIN: Duration = Duration::from_secs(2);

type Replies = Vec<(u64, pb::SurveyReply)>;

/// Connections to the members of a running group. Errors are one line that names the member and
/// the cause, and all of them may be temporary.
pub struct SeedClient {
    identity: Identity,
    links: Links,
    pace: Pace,
    runtime: Runtime,
}

/// A checkpoint of a member's state, which that member keeps for a while, with its log up to there.
#[derive(Debug, Clone)]
pub struct SeedCopy {
    /// The member that has it.
    pub member: u64,
    /// The last entry that is applied in the state.
    pub applied: LogId,
    /// Position after that entry.
    pub end: u64,
    /// Where the log begins.
    pub base: LogBase,
    /// `mappedFileSizeCommitLog`; not 0.
    pub segment_bytes: u64,
    /// Names, without a directory, and sizes in bytes of the state database's files.
    pub files: Vec<(String, u64)>,
    number: u64,
}

/// A file or the log in transit; see [`SeedClient::read`].
pub struct SeedStream {
    member: u64,
    chunks: Streaming<pb::SeedChunk>,
}

impl SeedClient {
    /// A client that reads at most `rate` bytes per second; 0 is no limit. `peers` has to include
    /// one running member, which names the others.
    ///
    /// # Errors
    /// The runtime's thread cannot be started.
    pub fn new(group: &str, peers: &[Peer], rate: u64, tls: MemberTls) -> io::Result<SeedClient> {
        // A worker thread responds to keepalive pings while the caller waits for its disk.
        let mut runtime = Builder::new_multi_thread();
        Ok(SeedClient {
            identity: Identity::new(group.to_owned(), OUTSIDER, None),
            links: Links::new(OUTSIDER, peers, tls),
            pace: Pace::new(rate),
            runtime: runtime.worker_threads(1).enable_all().build()?,
        })
    }

    /// Returns an entry such that a member that has applied it, or a greater one, has applied all
    /// that was committed before this call. It is the end of the most up-to-date log of a quorum,
    /// as in an election. No single member can tell: even a leader may have been deposed.
    ///
    /// # Errors
    /// The members that respond and have lost nothing are no quorum.
    pub fn barrier(&self) -> Result<LogId, String> {
        let (replies, failures) = self.survey();
        barrier(&replies).ok_or_else(|| {
            let count = replies.len();
            format!("no quorum of intact members responds ({count} responded){failures}")
        })
    }

    /// Chooses a member that has applied at least `barrier`: if possible a follower, and one that
    /// is not in `avoid`.
    ///
    /// # Errors
    /// There is no such member.
    pub fn source(&self, barrier: Option<LogId>, avoid: &[u64]) -> Result<u64, String> {
        let (mut replies, failures) = self.survey();
        let applied = |reply: &pb::SurveyReply| reply.applied.map(entry_id);
        replies.retain(|(_, reply)| reply.applied.is_some() && applied(reply) >= barrier);
        if replies.iter().any(|(member, _)| !avoid.contains(member)) {
            replies.retain(|(member, _)| !avoid.contains(member));
        }
        // What a recovering member has applied is committed too.
        let furthest = replies.iter().max_by_key(|(_, reply)| applied(reply));
        let furthest = furthest.map(|(member, _)| *member);
        choose(replies, None, None).or(furthest).ok_or_else(|| {
            let entry = barrier.unwrap_or_default();
            format!("no member that responds has applied entry {entry}{failures}")
        })
    }

    /// Has `member` make a checkpoint.
    ///
    /// # Errors
    /// The request fails, or the response is invalid.
    pub fn begin(&self, member: u64) -> Result<SeedCopy, String> {
        let hello = self.hello(member);
        let request = pb::SeedBeginRequest { hello, seed: 0 };
        let call = self.call(member, BEGIN_WITHIN, async |mut client| {
            client.seed_begin(request).await
        });
        let plan = self.runtime.block_on(call)?;
        let Goal { applied, end, base } = Goal::of(&plan)
            .map_err(|what| format!("n{member}: its response is invalid: {what}"))?;
        let files = plan.files.into_iter();
        Ok(SeedCopy {
            member,
            applied,
            end,
            base,
            segment_bytes: plan.segment_bytes,
            files: files.map(|file| (file.name, file.size)).collect(),
            number: plan.seed,
        })
    }

    /// Opens one of the copy's files.
    ///
    /// # Errors
    /// The request fails.
    pub fn file(&self, copy: &SeedCopy, name: &str) -> Result<SeedStream, String> {
        let member = copy.member;
        let request = pb::SeedFileRequest {
            hello: self.hello(member),
            seed: copy.number,
            name: name.to_owned(),
            offset: 0,
        };
        let call = self.call(member, SILENCE, async |mut client| {
            client.seed_file(request).await
        });
        let chunks = self.runtime.block_on(call)?;
        Ok(SeedStream { member, chunks })
    }

    /// Opens the log at the end of an entry or at the start of a segment. Each chunk consists of
    /// whole entries of one segment.
    ///
    /// # Errors
    /// The request fails.
    pub fn log(&self, copy: &SeedCopy, position: u64) -> Result<SeedStream, String> {
        let member = copy.member;
        let request = pb::SeedLogRequest {
            hello: self.hello(member),
            seed: copy.number,
            position,
        };
        let call = self.call(member, SILENCE, async |mut client| {
            client.seed_log(request).await
        });
        let chunks = self.runtime.block_on(call)?;
        Ok(SeedStream { member, chunks })
    }

    /// The next chunk, with its checksum verified.
    ///
    /// # Errors
    /// The stream has failed, stalled or ended.
    pub fn read(&mut self, stream: &mut SeedStream) -> Result<Bytes, String> {
        self.runtime.block_on(async {
            let data = next(&mut stream.chunks).await;
            let data = data.map_err(|why| format!("n{}: {why}", stream.member))?;
            self.pace.spend(data.len() as u64).await;
            Ok(data)
        })
    }

    /// Lets the member delete the checkpoint and trim its log. If this request fails, the member
    /// does so a minute later.
    pub fn release(&mut self, copy: &SeedCopy) {
        if let Ok(mut stream) = self.log(copy, RELEASE) {
            drop(self.read(&mut stream));
        }
    }

    /// The responses of all members, and the failures, each preceded by a semicolon.
    fn survey(&self) -> (Replies, String) {
        loop {
            let members = self.links.others();
            let calls = members.iter().map(|member| {
                let hello = self.hello(*member);
                self.call(*member, RESPOND_WITHIN, async move |mut client| {
                    client
                        .survey(pb::SurveyRequest {
                            hello,
                            trouble: None,
                        })
                        .await
                })
            });
            let results = self.runtime.block_on(futures::future::join_all(calls));
            let (mut replies, mut failures) = (Vec::new(), String::new());
            for (member, result) in members.iter().zip(results) {
                match result {
                    Ok(reply) => replies.push((*member, reply)),
                    Err(why) => failures = format!("{failures}; {why}"),
                }
            }
            let _context = self.runtime.enter();
            let newest = newest_membership(replies.iter().map(|(_, reply)| reply));
            for (id, node) in newest.iter().flat_map(|(_, members)| members.nodes()) {
                // A configured address that works is kept: the members' own addresses may not be
                // reachable from this host.
                if replies.iter().all(|(member, _)| member != id) {
                    self.links.learn(*id, &node.addr);
                }
            }
            if self.links.others() == members {
                return (replies, failures);
            }
        }
    }

    fn hello(&self, member: u64) -> Option<pb::Hello> {
        // With different process numbers, members would reject concurrent clients as duplicates.
        Some(pb::Hello {
            process: 0,
            ..self.identity.hello(member)
        })
    }

    async fn call<T>(
        &self,
        member: u64,
        limit: Duration,
        send: impl AsyncFnOnce(RaftClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, String> {
        let link = self.links.link(member, Lane::Bulk);
        let address = link.address();
        let call = Box::pin(async { send(link.client()?).await });
        let status = match timeout(limit, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => status,
            Err(_elapsed) => Status::unavailable(format!("no response within {limit:?}")),
        };
        link.failed(&address, &status);
        Err(format!("n{member} at {address}: {}", cause(&status)))
    }
}

fn barrier(replies: &[(u64, pb::SurveyReply)]) -> Option<LogId> {
    let (_, membership) = newest_membership(replies.iter().map(|(_, reply)| reply))?;
    // `term` is 0 until the Raft core runs, and until then the membership may be outdated.
    let intact = replies
        .iter()
        .filter(|(_, reply)| !reply.recovering && reply.term > 0);
    let members: BTreeSet<u64> = intact.clone().map(|(member, _)| *member).collect();
    let last = intact.filter_map(|(_, reply)| reply.last.map(entry_id));
    last.max()
        .filter(|_| is_quorum(membership.get_joint_config(), &members))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(member: u64, term: u64, index: u64) -> (u64, pb::SurveyReply) {
        let node = |id| pb::membership::Node {
            id,
            address: "host:1".to_owned(),
            region: String::new(),
        };
        let membership = pb::Membership {
            voters: vec![pb::membership::VoterSet { ids: vec![0, 1, 2] }],
            nodes: (0..4).map(node).collect(),
        };
        let reply = pb::SurveyReply {
            term,
            last: Some(pb::LogId { term, index }),
            newest_membership: Some(membership),
            newest_membership_at: Some(pb::LogId::default()),
            ..pb::SurveyReply::default()
        };
        (member, reply)
    }

    #[test]
    fn the_barrier_is_the_most_recent_log_of_an_intact_quorum() {
        let (deposed, current, learner) = (reply(0, 1, 90), reply(1, 2, 50), reply(3, 2, 50));
        let both = [deposed.clone(), current.clone()];
        assert_eq!(barrier(&both), Some(LogId::new(2, 50)));
        assert_eq!(barrier(&[deposed.clone(), learner]), None);
        let mut recovering = current;
        recovering.1.recovering = true;
        assert_eq!(barrier(&[deposed, recovering]), None);
        assert_eq!(barrier(&[]), None);
    }
}
