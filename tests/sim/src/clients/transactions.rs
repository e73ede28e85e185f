//! The state of a client's transaction, which the SDK's own driver decides.

use anser_model::types::operation::{Command, Reply};
use anser_model::{Hlc, RequestId};
use anser_proto::drivers::retry::OpError;
use anser_proto::drivers::transaction::{Part, PartError, TransactionDriver};
use std::collections::VecDeque;

/// A transaction that a client intends to run.
#[derive(Clone, Debug)]
pub(crate) struct TransactionProgram {
    /// The slots that each call reads. All slots are distinct, and in one keyspace.
    pub reads: Vec<Vec<usize>>,
    /// The slots that it then writes, whether it has read them or not.
    pub writes: Vec<usize>,
    /// The timeout of each request.
    pub timeout_us: u64,
    /// Whether a failure violates an invariant, because the cluster has healed.
    pub must_succeed: bool,
}

/// A transaction in flight.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub program: TransactionProgram,
    pub driver: TransactionDriver<OpError>,
    /// Whether the client stages the write of the primary too, as the SDK of 0.4.0 does.
    pub stages_all_writes: bool,
    /// The number of calls of the current run: its reads, its writes and its commit.
    pub calls: usize,
    /// The staged commands of the current run, with their slots, and the replies so far.
    pub commands: Vec<(usize, Command)>,
    pub replies: Vec<Reply>,
    /// The unfinished requests of the driver's current step, with their positions. They are sent one at a
    /// time, in random order.
    pub parts: VecDeque<(usize, Part)>,
    pub results: Vec<(usize, PartResult)>,
    /// The identity of the request in flight.
    pub rid: RequestId,
    pub issued: Hlc,
}

type PartResult = Result<Vec<Reply>, PartError<OpError>>;

impl Transaction {
    pub fn new(
        program: TransactionProgram,
        rid: RequestId,
        issued: Hlc,
        stages_all_writes: bool,
    ) -> Transaction {
        Transaction {
            program,
            driver: TransactionDriver::new(rid, issued, usize::MAX),
            stages_all_writes,
            calls: 0,
            commands: Vec::new(),
            replies: Vec::new(),
            parts: VecDeque::new(),
            results: Vec::new(),
            rid,
            issued,
        }
    }

    /// The reply to the current run's read of a slot.
    pub fn read_of(&self, slot: usize) -> Option<&Reply> {
        self.replies.get(self.commands.iter().position(|staged| *staged == (slot, Command::Get))?)
    }
}
