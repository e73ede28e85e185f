//! Has all copies of a cluster made equal now, and waits for it.

use crate::attempt;
use crate::client::Shared;
use crate::peer::Peer;
use crate::pursuit::Answer;
use anser_model::{KeyspaceName, NodeId};
use anser_proto::client::{ClientRequest, Failure, Outcome, RepairReply};
use anser_proto::{Body, Role, Version};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Between two questions.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// A node that has not answered so many times counts as away.
const SILENT_MAX: u32 = 8;
/// One whose disk was full so many times is not waited for.
const FULL_MAX: u32 = 40;

/// How far it is, or what it came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repair {
    /// Pairs of nodes that are still compared, or catch up.
    pub left: usize,
    /// Members that could not be compared, since they are away.
    pub away: BTreeSet<NodeId>,
    /// Members whose disks took no more: their copies catch up once there is room.
    pub full: BTreeSet<NodeId>,
    /// How many copies of partitions were compared, each with that of every other node.
    pub compared: u64,
    /// How many keys copies had lacked, or had less of.
    pub repaired: u64,
    /// Bytes of keys and values that were read for them.
    pub bytes: u64,
}

/// Why copies are not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// No such keyspace.
    #[error("there is no such keyspace")]
    UnknownKeyspace,
    /// Not all members can: some run a build before this one.
    #[error("some members run a build before this one, and can't compare copies")]
    OldMembers,
    /// The certificate is revoked, or lacks the write permission.
    #[error("the certificate does not allow this; name a keyspace that it may write, or use another profile")]
    NotAllowed,
}

/// A node's part in it.
struct Part {
    peer: Arc<Peer>,
    /// What it said first, and last.
    first: RepairReply,
    known: RepairReply,
    has_begun: bool,
    silent: u32,
    full: u32,
    /// Whether it said last that it can't: not all members speak of that.
    is_unready: bool,
}

pub(crate) async fn run(
    shared: &Shared,
    keyspace: Option<&KeyspaceName>,
    mut told: impl FnMut(&Repair),
) -> Result<Repair, RepairError> {
    let mut parts = Vec::new();
    for peer in &shared.view().peers {
        if peer.version(&shared.endpoint).await.is_some_and(|version| version < Version::TWO) {
            return Err(RepairError::OldMembers);
        }
        parts.push(Part::of(Arc::clone(peer)));
    }
    loop {
        for part in &mut parts {
            part.ask(shared, keyspace).await?;
        }
        if parts.iter().all(Part::is_away) && parts.iter().any(|part| part.is_unready) {
            return Err(RepairError::OldMembers);
        }
        let repair = sum(&parts);
        told(&repair);
        if repair.left == 0 {
            return Ok(repair);
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

impl Part {
    fn of(peer: Arc<Peer>) -> Part {
        let (first, known) = (RepairReply::default(), RepairReply::default());
        Part { peer, first, known, has_begun: false, silent: 0, full: 0, is_unready: false }
    }

    /// Whether it is not waited for any more.
    fn is_full(&self) -> bool {
        self.full >= FULL_MAX
    }

    fn is_away(&self) -> bool {
        self.silent >= SILENT_MAX
    }

    async fn ask(&mut self, shared: &Shared, keyspace: Option<&KeyspaceName>) -> Result<(), RepairError> {
        if self.is_away() || self.is_full() || (self.has_begun && self.known.left.is_empty()) {
            return Ok(());
        }
        let body =
            Body::Client(ClientRequest::Repair { begin: !self.has_begun, keyspace: keyspace.cloned() });
        let answer = self.peer.call(&shared.endpoint, Role::Syncer, body, ANSWER_MAX).await;
        let answer = attempt::answer(answer).0;
        self.is_unready = matches!(answer, Answer::NotReady);
        match answer {
            Answer::Done(Outcome::Repair(reply)) => {
                if !self.has_begun {
                    self.first = reply.clone();
                }
                self.full = if reply.is_full { self.full + 1 } else { 0 };
                (self.known, self.has_begun, self.silent) = (reply, true, 0);
            }
            Answer::Denied(Failure::UnknownKeyspace) => return Err(RepairError::UnknownKeyspace),
            Answer::Denied(Failure::NotAllowed) => return Err(RepairError::NotAllowed),
            _ => self.silent += 1,
        }
        Ok(())
    }
}

fn sum(parts: &[Part]) -> Repair {
    let mut repair = Repair::default();
    for part in parts {
        if part.is_away() {
            repair.away.insert(part.peer.node);
            continue;
        }
        let Part { first, known, .. } = part;
        if part.is_full() {
            repair.full.insert(part.peer.node);
        } else {
            repair.left += if part.has_begun { known.left.len() } else { 1 };
        }
        repair.away.extend(&known.away);
        repair.compared += known.compared.saturating_sub(first.compared);
        repair.repaired += known.keys.saturating_sub(first.keys);
        repair.bytes += known.bytes.saturating_sub(first.bytes);
    }
    repair
}
