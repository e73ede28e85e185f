//! One request being worked on: whom to answer, and what it asks.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::state::Write;
use anser_model::{GcGeneration, Key, PartitionId, RingVersion};
use anser_proto::replicate::{PagePlace, Place, ReplicaReply, ReplicaRequest, Want};
use anser_proto::sync::KeyRange;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Tick};
use bytes::Bytes;

/// Whom to answer, and until when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    /// Who asked.
    pub from: Address,
    /// As whom it is answered.
    pub to: Address,
    /// The asker's own operation.
    pub op: OpId,
    /// The step that the request was handled at, the copy's own then: what is done at a step is acknowledged at that step.
    pub step: RingVersion,
    /// When the asker stops waiting.
    pub deadline: Tick,
    /// The partition that it asks about.
    pub partition: PartitionId,
}

/// What is asked of a key.
#[derive(Debug)]
pub(crate) enum Task {
    /// Mint a version.
    Mint(Box<Write>),
    /// Merge a state in.
    Store(Bytes),
    /// Show the state.
    Read(Want),
    /// Forget the key, if there is nothing in it beside what this state has.
    Forget(Bytes),
}

/// One request.
#[derive(Debug)]
pub(crate) struct Operation {
    /// Whom to answer.
    pub asker: Asker,
    /// Where the key is, and in which round the operation began.
    pub place: Place,
    /// Which key.
    pub key: Key,
    /// What is asked of it.
    pub task: Task,
}

impl Asker {
    /// Answers.
    pub fn reply(&self, reply: ReplicaReply, out: &mut Outbox) {
        self.answer(Body::Replicated(reply), out);
    }

    /// The same, where no coordinator or copy asked.
    pub fn answer(&self, body: Body, out: &mut Outbox) {
        out.send(self.envelope(self.step, body));
    }

    /// Refuses, at the copy's own step.
    pub fn refuse(&self, refusal: Refusal, own: RingVersion, out: &mut Outbox) {
        out.send(self.envelope(own, Body::Refused(refusal)));
    }

    /// Whether nobody waits any more.
    pub fn is_gone(&self, now: Now) -> bool {
        self.deadline < now.tick
    }

    fn envelope(&self, step: RingVersion, body: Body) -> Envelope {
        Envelope { from: self.to, to: self.from, op: self.op, step, deadline: self.deadline, body }
    }
}

/// A request for a page of a partition.
#[derive(Debug)]
pub(crate) struct PageRequest {
    /// Whom to answer.
    pub asker: Asker,
    /// Of which partition.
    pub partition: PartitionId,
    /// In which round the operation began.
    pub gc_generation: GcGeneration,
    /// Which part of it.
    pub part: PagePart,
}

/// Which part of a partition.
#[derive(Debug)]
pub(crate) enum PagePart {
    /// What comes after the page that ended here; none for the first one.
    After(Option<PagePlace>),
    /// What a range has beside these states.
    Range { range: KeyRange, except: BTreeSet<u64> },
}

/// What is asked of a copy.
#[derive(Debug)]
pub(crate) enum Request {
    /// Something about one key.
    Key(Operation),
    /// A page of the partition.
    Page(PageRequest),
    /// The hashes below nodes of a tree.
    Nodes { asker: Asker, tree: TreeId, gc_generation: GcGeneration, level: u8, nodes: Vec<u32> },
}

impl Request {
    /// Takes a request apart.
    pub fn new(asker: Asker, request: ReplicaRequest) -> Request {
        match request {
            ReplicaRequest::MintVersion { place, key, write } => {
                Request::Key(Operation { asker, place, key, task: Task::Mint(write) })
            }
            ReplicaRequest::StoreState { place, key, state } => {
                Request::Key(Operation { asker, place, key, task: Task::Store(state) })
            }
            ReplicaRequest::ReadState { place, key, want } => {
                Request::Key(Operation { asker, place, key, task: Task::Read(want) })
            }
            ReplicaRequest::ForgetState { place, key, state } => {
                Request::Key(Operation { asker, place, key, task: Task::Forget(state) })
            }
            ReplicaRequest::ReadPage { partition, gc_generation, after } => {
                Request::Page(PageRequest { asker, partition, gc_generation, part: PagePart::After(after) })
            }
            ReplicaRequest::ReadRange { partition, gc_generation, range, except } => {
                let part = PagePart::Range { range, except: except.into_iter().collect() };
                Request::Page(PageRequest { asker, partition, gc_generation, part })
            }
            ReplicaRequest::ReadNodes { partition, gc_generation, keyspace, level, nodes } => {
                Request::Nodes { asker, tree: TreeId { partition, keyspace }, gc_generation, level, nodes }
            }
        }
    }
}

impl Request {
    /// The round that the asker began in.
    pub fn gc_generation(&self) -> GcGeneration {
        match self {
            Request::Key(operation) => operation.place.gc_generation,
            Request::Page(request) => request.gc_generation,
            Request::Nodes { gc_generation, .. } => *gc_generation,
        }
    }
}

impl Operation {
    /// About how many bytes it holds while it waits.
    pub fn payload_bytes(&self) -> usize {
        let task = match &self.task {
            Task::Mint(write) => anser_proto::client::body_bytes(&write.body),
            Task::Store(state) | Task::Forget(state) => state.len(),
            Task::Read(_) => 0,
        };
        self.key.as_bytes().len() + task
    }
}
