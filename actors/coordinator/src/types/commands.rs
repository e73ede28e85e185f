//! The limits, the metric label and the reply of a request of commands, in both modes.

use crate::quorum::failure::too_large;
use alloc::vec::Vec;
use anser_machine::Op;
use anser_model::RingVersion;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, PieceCommand, Reply, StringCommand, count_commands};
use anser_proto::client::{Failure, GetReceipt, PutReceipt};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::frame::FRAME_BYTES_MAX;
use anser_proto::objection::Objection;

/// Most bytes of values in the replies to one request, which must fit a frame. It covers the image of a
/// collection with two full layers of edits.
const REPLY_BYTES_MAX: usize = FRAME_BYTES_MAX / 4 * 3;

/// Most [costly](is_costly) requests in a batch. A replica executes a batch in one step, and all its replies
/// are held until it is replicated.
pub(crate) const COSTLY_PER_BATCH_MAX: usize = 8;

/// The nodes that took part in a request, as an [`ExecuteReply`] reports them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    pub replicas: u8,
    pub durable: u8,
    pub fallbacks: u8,
    pub ring_version: RingVersion,
}

impl From<GetReceipt> for Receipt {
    fn from(GetReceipt { replicas, answered, fallbacks, step: ring_version, .. }: GetReceipt) -> Receipt {
        Receipt { replicas, durable: answered, fallbacks, ring_version }
    }
}

impl From<PutReceipt> for Receipt {
    fn from(PutReceipt { replicas, durable, fallbacks, step: ring_version, .. }: PutReceipt) -> Receipt {
        Receipt { replicas, durable, fallbacks, ring_version }
    }
}

/// Refuses too many commands, and more than `value_bytes_max` bytes in all of them together.
pub(crate) fn check_limits(
    commands: &[Command],
    commands_max: usize,
    value_bytes_max: usize,
) -> Result<(), Failure> {
    if count_commands(commands) > commands_max {
        return Err(Objection::TooManyCommands.into());
    }
    let on_value = commands.iter().filter(|command| command.has_value_payload());
    if on_value.map(Command::payload_bytes).sum::<usize>() > value_bytes_max {
        return Err(too_large(value_bytes_max));
    }
    Ok(())
}

/// Replaces reads in pieces with whole reads, for a key that cannot be paged.
pub(crate) fn read_whole(commands: &mut [Command]) {
    for command in commands {
        if let Command::Piece(piece @ (PieceCommand::ReadUpTo(_) | PieceCommand::Scan { .. })) = command {
            *command = piece.unpaged();
        }
    }
}

/// The image of a key must reach its gateway even while a large transaction's edits are being flushed.
fn counted_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Image(image) => image.counted_bytes(),
        _ => reply.payload_bytes(),
    }
}

/// The reply to a request. It fails if the replies are too large, which leaves a write *unknown*.
pub(crate) fn executed(replies: Vec<Reply>, receipt: Receipt) -> Result<ExecuteReply, Failure> {
    if replies.iter().map(counted_bytes).sum::<usize>() > REPLY_BYTES_MAX {
        return Err(too_large(REPLY_BYTES_MAX));
    }
    let Receipt { replicas, durable, fallbacks, ring_version } = receipt;
    Ok(ExecuteReply { replies, replicas, durable, fallbacks, ring_version })
}

/// Whether a request can need memory in proportion to the key's value, however small it is itself.
pub(crate) fn is_costly(request: &Request) -> bool {
    // A lone `Get` is a plain get. Its one reply is bounded by the limit on collections.
    let commands = &request.commands;
    commands.iter().any(Command::is_costly) || (commands.len() > 1 && commands.contains(&Command::Get))
}

/// The label under which a request is counted.
pub(crate) fn kind(request: &Request) -> Op {
    if request.is_read() {
        Op::Get
    } else if stores_value(request) || request.transaction().is_some() {
        Op::Put
    } else {
        Op::Delete
    }
}

/// Whether the request adds to a sketch. Unlike other additions, that makes no edit for a known element.
pub(crate) fn adds_to_sketch(request: &Request) -> bool {
    request.commands.iter().any(|command| matches!(command, Command::String(StringCommand::AddToSketch(_))))
}

/// Whether the request may store data, and so needs disk space.
pub(crate) fn stores_value(request: &Request) -> bool {
    request.commands.iter().any(Command::stores_data)
}
