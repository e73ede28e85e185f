//! The replies of a connection's unanswered commands.
//!
//! Invariant: replies leave in the order of their commands, each in the protocol version that was current
//! when its command finished.

use super::long_write::LongWrite;
use crate::redis::outcome::{self, JointResult, REPLY_BYTES_MAX};
use crate::store::StoreError;
use anser_model::types::operation::Reply;
use anser_resp::{Combine, Frame, Protocol};
use std::collections::VecDeque;
use std::rc::Rc;

/// The number of replies for which an idle connection keeps memory allocated.
const IDLE_SLOTS_MAX: usize = 64;

/// The position of a command on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplyNumber(pub(super) u64);

/// A reply that is next in order.
pub(super) struct Due {
    pub(super) frame: Frame,
    pub(super) protocol: Protocol,
    /// The memory of the frame.
    pub(super) bytes: usize,
    /// The number of its elements at all levels.
    pub(super) elements: usize,
    /// Whether the client may be waiting for this reply before it sends more.
    pub(super) ends_batch: bool,
}

struct Slot {
    state: State,
    /// The memory of `state`.
    bytes: usize,
    /// The number of a ready frame's elements at all levels.
    elements: usize,
    ends_batch: bool,
}

enum State {
    Running,
    Gathering(Box<Gathering>),
    Ready(Frame, Protocol),
}

/// The replies to the parts of a multi-key command.
struct Gathering {
    combine: Combine,
    replies: Vec<Reply>,
    missing: usize,
    parts: JointResult,
    long_write: Option<Rc<LongWrite>>,
}

#[derive(Default)]
pub(super) struct Replies {
    slots: VecDeque<Slot>,
    /// The ticket of the first slot.
    first: u64,
    bytes: usize,
}

impl Replies {
    /// Whether the reply of the command at this position has not left yet.
    pub(super) fn is_unanswered(&self, position: u64) -> bool {
        position >= self.first
    }

    /// The number of unanswered commands.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The memory of the replies that wait for earlier ones.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The elements of the replies that wait for no command.
    pub(super) fn due_elements(&self) -> usize {
        let due = self.slots.iter().take_while(|slot| matches!(slot.state, State::Ready(..)));
        due.map(|slot| slot.elements).sum()
    }

    /// Reserves the position of the next command's reply.
    pub(super) fn reserve(&mut self) -> ReplyNumber {
        self.push(State::Running)
    }

    /// The position of the last command.
    pub(super) fn newest(&self) -> ReplyNumber {
        ReplyNumber(self.first + self.slots.len() as u64 - 1)
    }

    /// Like `reserve`, for a command with at least one part.
    pub(super) fn reserve_parts(&mut self, parts: usize, combine: Combine) -> ReplyNumber {
        let replies = vec![Reply::Skipped; parts];
        self.push(State::Gathering(Box::new(Gathering {
            combine,
            replies,
            missing: parts,
            parts: JointResult::default(),
            long_write: None,
        })))
    }

    fn push(&mut self, state: State) -> ReplyNumber {
        let ticket = ReplyNumber(self.first + self.slots.len() as u64);
        self.slots.push_back(Slot { state, bytes: 0, elements: 0, ends_batch: false });
        ticket
    }

    fn index(&self, ticket: ReplyNumber) -> Option<usize> {
        usize::try_from(ticket.0.checked_sub(self.first)?).ok()
    }

    fn slot(&mut self, ticket: ReplyNumber) -> Option<&mut Slot> {
        let index = self.index(ticket)?;
        self.slots.get_mut(index)
    }

    /// The reply of a command that has finished, until it leaves.
    pub(super) fn frame(&self, ticket: ReplyNumber) -> Option<&Frame> {
        let slot = self.slots.get(self.index(ticket)?)?;
        let State::Ready(frame, _) = &slot.state else { return None };
        Some(frame)
    }

    /// Marks the newest command as the last that has arrived for now.
    pub(super) fn end_batch(&mut self) {
        self.slots.back_mut().into_iter().for_each(|slot| slot.ends_batch = true);
    }

    pub(super) fn fill(&mut self, ticket: ReplyNumber, frame: Frame, protocol: Protocol) {
        let Some(slot) = self.slot(ticket) else { return };
        let bytes = outcome::frame_bytes(&frame);
        // Only a read of streams has this form. It bounds its own size, and may hold deliveries (I-269).
        let is_stream_read = matches!(frame, Frame::NestedMap(_));
        if bytes > REPLY_BYTES_MAX && !is_stream_read {
            return self.fill(ticket, outcome::reply_too_large(), protocol);
        }
        slot.elements = outcome::count_frames(&frame);
        slot.state = State::Ready(frame, protocol);
        let released = std::mem::replace(&mut slot.bytes, bytes);
        self.bytes = self.bytes - released + bytes;
    }

    /// Gives every command without a reply this one.
    pub(super) fn fill_unfinished(&mut self, frame: &Frame, protocol: Protocol) {
        for ticket in (self.first..).take(self.slots.len()).map(ReplyNumber) {
            if self.frame(ticket).is_none() {
                self.fill(ticket, frame.clone(), protocol);
            }
        }
    }

    /// Whether a part of the command has failed, so that the other parts need not run.
    pub(super) fn has_failed(&mut self, ticket: ReplyNumber) -> bool {
        let state = self.slot(ticket).map(|slot| &slot.state);
        matches!(state, Some(State::Gathering(gathering)) if gathering.parts.has_failed())
    }

    /// Whether the command has written a part, has unfinished ones, and none has failed.
    pub(super) fn is_advancing(&mut self, ticket: ReplyNumber) -> bool {
        let state = self.slot(ticket).map(|slot| &slot.state);
        let Some(State::Gathering(gathering)) = state else { return false };
        gathering.parts.has_written() && !gathering.parts.has_failed()
    }

    /// The progress of an unfinished command, which must be a long write.
    pub(super) fn long_write(&mut self, ticket: ReplyNumber) -> Option<&Rc<LongWrite>> {
        let State::Gathering(gathering) = &mut self.slot(ticket)?.state else { return None };
        Some(gathering.long_write.get_or_insert_default())
    }

    /// Records the result of one part. The last one completes the command.
    pub(super) fn fill_part(
        &mut self,
        ticket: ReplyNumber,
        part: usize,
        is_write: bool,
        result: Result<Reply, StoreError>,
        protocol: Protocol,
    ) {
        let Some(Slot { state: State::Gathering(gathering), bytes, .. }) = self.slot(ticket) else { return };
        let Gathering { combine, replies, missing, parts, .. } = &mut **gathering;
        let before = *bytes;
        let added = result.as_ref().map_or(0, Reply::payload_bytes);
        if *bytes + added > REPLY_BYTES_MAX {
            parts.record::<()>(false, Err(outcome::replies_too_large()));
        }
        let reply = parts.record(is_write, result);
        if parts.has_failed() {
            // The room is released at once, so that one of several competing commands can finish.
            *replies = Vec::new();
            *bytes = 0;
        } else if let Some(reply) = reply
            && (matches!(reply, Reply::Rejected(_)) || !combine.has_too_many_members(replies))
            && let Some(place) = replies.get_mut(part)
        {
            *place = reply;
            *bytes += added;
        }
        *missing -= 1;
        let frame =
            (*missing == 0).then(|| parts.error().unwrap_or_else(|| combine.frame(std::mem::take(replies))));
        let after = *bytes;
        self.bytes = self.bytes - before + after;
        if let Some(frame) = frame {
            self.fill(ticket, frame, protocol);
        }
    }

    /// Removes the oldest reply, if its command has finished.
    pub(super) fn pop(&mut self) -> Option<Due> {
        let slot = self.slots.pop_front_if(|slot| matches!(slot.state, State::Ready(..)))?;
        self.first += 1;
        self.bytes -= slot.bytes;
        if self.slots.is_empty() {
            self.slots.shrink_to(IDLE_SLOTS_MAX);
        }
        let State::Ready(frame, protocol) = slot.state else { return None };
        Some(Due { frame, protocol, bytes: slot.bytes, elements: slot.elements, ends_batch: slot.ends_batch })
    }
}

#[cfg(test)]
mod tests {
    use super::{Frame, Protocol, REPLY_BYTES_MAX, Replies, Reply};
    use anser_resp::Action;
    use bytes::Bytes;

    #[test]
    fn reply_waits_for_earlier_ones() {
        let mut replies = Replies::default();
        let first = replies.reserve();
        let second = replies.reserve();
        replies.end_batch();
        replies.fill(second, Frame::Integer(2), Protocol::Resp3);
        assert!(replies.pop().is_none() && replies.bytes() > 0);
        replies.fill(first, Frame::Integer(1), Protocol::Resp2);
        let due = std::iter::from_fn(|| replies.pop()).map(|due| (due.frame, due.protocol, due.ends_batch));
        let expected =
            [(Frame::Integer(1), Protocol::Resp2, false), (Frame::Integer(2), Protocol::Resp3, true)];
        assert_eq!(due.collect::<Vec<_>>(), expected);
        assert_eq!(replies.bytes(), 0);
    }

    #[test]
    fn size_limit_replaces_no_deliveries() {
        let pairs = vec![(Frame::bulk("s"), Frame::Bulk(Bytes::from(vec![0; REPLY_BYTES_MAX / 4]))); 4];
        for (frame, is_replaced) in [(Frame::Map(pairs.clone()), true), (Frame::NestedMap(pairs), false)] {
            let mut replies = Replies::default();
            let ticket = replies.reserve();
            replies.fill(ticket, frame, Protocol::Resp2);
            assert_eq!(replies.pop().unwrap().frame.is_error(), is_replaced);
        }
    }

    #[test]
    fn multi_key_reply_stops_growing_at_its_limit() {
        let Ok(Action::Keys { combine, .. }) = anser_resp::parse(&["MGET", "a", "b"].map(Bytes::from), 0)
        else {
            panic!("MGET has parts");
        };
        let mut replies = Replies::default();
        let value = Bytes::from(vec![0; 1 << 20]);
        let ticket = replies.reserve_parts(100, combine);
        for part in 0..100 {
            assert_eq!(replies.has_failed(ticket), part > REPLY_BYTES_MAX >> 20);
            replies.fill_part(ticket, part, false, Ok(Reply::Bytes(value.clone())), Protocol::Resp2);
            assert!(replies.bytes() <= if part < REPLY_BYTES_MAX >> 20 { REPLY_BYTES_MAX } else { 1000 });
        }
        assert!(replies.pop().unwrap().frame.is_error());
    }

    #[test]
    fn set_operation_keeps_no_operand_beyond_its_limit() {
        let Ok(Action::Keys { combine, .. }) = anser_resp::parse(&["SUNION", "a", "b"].map(Bytes::from), 0)
        else {
            panic!("SUNION has parts");
        };
        let mut replies = Replies::default();
        let operand = Reply::Items(vec![Bytes::new(); 150_000]);
        let ticket = replies.reserve_parts(5, combine);
        for part in 0..5 {
            replies.fill_part(ticket, part, false, Ok(operand.clone()), Protocol::Resp2);
            assert!(replies.bytes() <= 2 * operand.payload_bytes());
        }
        let Frame::Error(error) = replies.pop().unwrap().frame else { panic!("expected an error") };
        assert!(error.ends_with(b"use fewer keys"), "{error:?}");
    }
}
