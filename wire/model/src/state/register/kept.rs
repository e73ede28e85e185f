//! The replies that a register keeps until their receivers have confirmed them, such as those of pops.
//!
//! Invariant (I-320): while a receiver asks, its request is either listed here, or covered by the record of
//! the dropped replies, or has never been applied. No horizon and no GC floor changes that.
//!
//! A reply ends in one of two ways. It does not end with its period, which may come from a wrong clock.
//!
//! | end | when | what remains |
//! |---|---|---|
//! | confirmed | the receiver says so | its ID, among the recent requests |
//! | dropped | the key has been available several times, and the receiver has stayed silent | its period |
//!
//! A request is *misdated* if an attempt has a timestamp in the future. A horizon at that time would refuse
//! every other request. Such a reply therefore loses only its content, and its ID stays listed until later.
//!
//! The encoding is canonical. Numbers are sizes in bytes, and fields without one are varints.
//!
//! ```text
//! parts 1 | if dropped: first 8, until 8
//!         | if it has a clock: see `reply_clock.rs`
//!         | count | (request ID hash 8, receiver 8, first 8, until 8, flags 1, overdue 1, heard,
//!                    length, replies)*
//! ```

use super::recent::{RecentRequests, Record};
use super::reply_clock::ReplyClock;
use super::{Keeping, ProposingReplica, ReplyConfirmation, Request};
use crate::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use crate::hlc::Hlc;
use crate::types::operation::Reply;
use alloc::vec::Vec;
use bytes::Bytes;

/// A key applies no further write while its kept replies have this size. One more reply always fits a frame,
/// beside the key's edits (I-278).
pub const KEPT_BYTES_MAX: usize = 8 << 20;
/// A receiver gets no further reply while its kept ones have this size. A dead gateway thus leaves room for
/// the others.
pub const KEPT_BYTES_PER_RECEIVER_MAX: usize = 1 << 20;
/// A reply counts as at least this size, which bounds the number of replies.
pub const KEPT_BYTES_MIN: usize = 1 << 10;
/// The longest time for which a receiver may ask for a reply: 30 days.
pub const ASKING_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// A reply is dropped when it is found overdue for this many consecutive times. An outage of any length
/// counts only once.
pub const OVERDUE_MAX: u8 = 4;
/// A reply is overdue after this silence if the replies of silent receivers fill one receiver's share. Every
/// proposal stores and sends them, and they may hold up the key's writes. It must exceed the longest attempt
/// of a receiver, which asks only once in each attempt. Large replies make those attempts slow.
pub const CROWDED_SILENCE_MS: u64 = 75_000;
/// A reply that will be overdue within its silence divided by this number is counted with the overdue ones,
/// since each count costs a round.
const EARLY_PARTS: u64 = 8;
/// The clocks of a receiver and of a proposer may differ by this much.
const EXPIRY_MARGIN_MS: u64 = 1_000;
const PART_DROPPED: u8 = 1;
const PART_CLOCK: u8 = 2;
const FLAG_RETRY: u8 = 1;
const FLAG_NO_ROOM: u8 = 2;
const FLAG_COUNTED_EARLY: u8 = 4;
const FLAG_ENDED: u8 = 8;
const FLAGS_ALL: u8 = FLAG_RETRY | FLAG_NO_ROOM | FLAG_COUNTED_EARLY | FLAG_ENDED;
/// Maximum size of a reply's encoding, without its content.
const HEADER_BYTES_MAX: usize = 4 * 8 + 2 + 2 * 10;
const ENCODED_BYTES_MIN: usize = 4 * 8 + 2 + 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeptReplies {
    /// In the order in which they were applied.
    replies: Vec<KeptReply>,
    /// The latest `first` and the latest `until` of the dropped replies.
    dropped: Option<Keeping>,
    /// The reading at the last proposal. It starts again once there are no replies.
    clock: Option<ReplyClock>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeptReply {
    hash: u64,
    /// The low bits of the request ID's writer.
    receiver: u64,
    keeping: Keeping,
    was_retry: bool,
    /// Whether the request was refused for lack of disk space. It then has no content.
    had_no_room: bool,
    /// How often it has been found overdue since its receiver last asked.
    overdue: u8,
    /// Whether one of those counts preceded its period.
    was_counted_early: bool,
    /// Whether only its ID is still needed. It then has no content.
    has_ended: bool,
    /// The [time](ReplyClock) at which its receiver last asked, or it was last found overdue.
    heard_ms: u64,
    /// A `Vec<Reply>` in postcard.
    content: Bytes,
}

/// The result that a register keeps for a request.
#[derive(Clone, Debug)]
pub(super) enum KeptResult<R> {
    Replies(R),
    /// No attempt of the request has been or will be applied.
    NoRoom,
}

impl KeptReply {
    fn bytes(&self) -> usize {
        if self.has_ended { HEADER_BYTES_MAX } else { self.content.len().max(KEPT_BYTES_MIN) }
    }

    fn silence_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.heard_ms)
    }

    fn has_period_begun(&self, proposer: &ProposingReplica) -> bool {
        proposer.confirmed_clock_ms().is_some_and(|now_ms| self.keeping.first.ms() <= now_ms)
    }

    /// Whether counting it as overdue would bring it closer to its end or its drop.
    fn is_countable(&self, proposer: &ProposingReplica) -> bool {
        !self.has_ended || self.has_period_begun(proposer)
    }

    /// Frees the content. The ID stays until it has been found overdue often enough within its period.
    fn end(&mut self) {
        self.content.clear();
        self.has_ended = true;
        self.restart_count();
    }

    fn restart_count(&mut self) {
        self.overdue = 0;
        self.was_counted_early = false;
    }
}

fn receiver_of(request: &Request) -> u64 {
    request.rid.writer as u64
}

impl KeptReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.replies.is_empty() && self.dropped.is_none()
    }

    pub(super) fn len(&self) -> usize {
        self.replies.len()
    }

    /// The number of replies that have not ended.
    pub(super) fn unconfirmed(&self) -> usize {
        self.replies.iter().filter(|reply| !reply.has_ended).count()
    }

    fn now_ms(&self, proposer: &ProposingReplica) -> u64 {
        ReplyClock::after(self.clock, proposer).time_ms
    }

    /// Stores the clock's reading for the next proposal.
    pub(super) fn advance_clock(&mut self, proposer: &ProposingReplica) {
        self.clock = (!self.replies.is_empty()).then(|| ReplyClock::after(self.clock, proposer));
    }

    /// The size of all replies, as the bounds count it.
    pub(super) fn bytes(&self) -> usize {
        self.replies.iter().map(KeptReply::bytes).sum()
    }

    /// Whether the sender of a request has used up its share.
    pub(super) fn is_share_full(&self, request: &Request) -> bool {
        let own = self.replies.iter().filter(|reply| reply.receiver == receiver_of(request));
        own.map(KeptReply::bytes).sum::<usize>() >= KEPT_BYTES_PER_RECEIVER_MAX
    }

    /// The kept reply of a request, whose receiver has thereby shown that it is alive. The inner `None` is a
    /// reply that has ended, or that this build cannot decode.
    pub(super) fn ask(
        &mut self,
        request: &Request,
        proposer: &ProposingReplica,
    ) -> Option<KeptResult<Option<Vec<Reply>>>> {
        let hash = request.rid.sequential_hash();
        let now_ms = self.now_ms(proposer);
        let reply = self.replies.iter_mut().find(|reply| reply.hash == hash)?;
        reply.restart_count();
        reply.heard_ms = now_ms;
        Some(match reply.had_no_room {
            true => KeptResult::NoRoom,
            false => KeptResult::Replies(postcard::from_bytes(&reply.content).ok()),
        })
    }

    /// The timestamp up to which a first attempt may belong to a dropped reply.
    pub(super) fn dropped_through(&self) -> Hlc {
        self.dropped.map(|dropped| dropped.first).unwrap_or_default()
    }

    pub(super) fn keep(
        &mut self,
        request: &Request,
        keeping: Keeping,
        result: KeptResult<&[Reply]>,
        proposer: &ProposingReplica,
    ) {
        let heard_ms = self.now_ms(proposer);
        let content = match result {
            KeptResult::Replies(replies) => postcard::to_allocvec(replies).unwrap_or_default().into(),
            KeptResult::NoRoom => Bytes::new(),
        };
        self.replies.push(KeptReply {
            hash: request.rid.sequential_hash(),
            receiver: receiver_of(request),
            keeping,
            was_retry: request.retry,
            had_no_room: matches!(result, KeptResult::NoRoom),
            overdue: 0,
            was_counted_early: false,
            has_ended: false,
            heard_ms,
            content,
        });
        self.advance_clock(proposer);
    }

    /// Removes a reply, and leaves its ID in `recent`, so that a delayed attempt is not applied again. The ID
    /// of a request that was never applied is left too, since its sender no longer waits for it.
    pub(super) fn confirm(&mut self, confirmation: ReplyConfirmation, recent: &mut RecentRequests) {
        let ReplyConfirmation { hash, latest } = confirmation;
        let was_retry = match self.replies.iter().position(|reply| reply.hash == hash) {
            Some(position) => self.replies.remove(position).was_retry,
            None if recent.contains(hash) => return,
            // Even its first attempt may be on its way.
            None => true,
        };
        recent.add(Record { hash, issued: latest, was_retry, replies: &[] });
    }

    /// Ends the reply of a misdated request, whose ID must stay listed.
    pub(super) fn end_misdated(&mut self, hash: u64) {
        if let Some(reply) = self.replies.iter_mut().find(|reply| reply.hash == hash) {
            reply.end();
        }
    }

    /// Ends the record of the dropped replies once their receivers have stopped asking. No attempt has a
    /// timestamp after `until`, so the horizons cover them all.
    pub(super) fn expire_dropped(&mut self, now_ms: u64, recent: &mut RecentRequests) {
        if self.dropped_until_ms().is_some_and(|until_ms| until_ms <= now_ms)
            && let Some(dropped) = self.dropped.take()
        {
            recent.raise_horizons(dropped.until, true);
        }
    }

    /// The silence after which a reply is overdue, given the usual one.
    fn overdue_after_ms(&self, now_ms: u64, usual_ms: u64) -> u64 {
        let crowded_ms = usual_ms.min(CROWDED_SILENCE_MS);
        let silent =
            self.replies.iter().filter(|reply| reply.overdue > 0 || reply.silence_ms(now_ms) >= crowded_ms);
        let is_crowded = silent.map(KeptReply::bytes).sum::<usize>() >= KEPT_BYTES_PER_RECEIVER_MAX;
        if is_crowded { crowded_ms } else { usual_ms }
    }

    /// Whether [`KeptReplies::count_overdue`] is due.
    pub(super) fn has_overdue(&self, proposer: &ProposingReplica) -> bool {
        let now_ms = self.now_ms(proposer);
        let overdue_after_ms = self.overdue_after_ms(now_ms, proposer.reply_silence_ms);
        let is_overdue = |reply: &KeptReply| reply.silence_ms(now_ms) >= overdue_after_ms;
        self.replies.iter().any(|reply| is_overdue(reply) && reply.is_countable(proposer))
    }

    /// Counts the overdue replies, and drops those that have been counted often enough. A quorum must just
    /// have been available, so that their receivers could have asked.
    pub(super) fn count_overdue(&mut self, proposer: &ProposingReplica, recent: &mut RecentRequests) {
        let now_ms = self.now_ms(proposer);
        let overdue_after_ms = self.overdue_after_ms(now_ms, proposer.reply_silence_ms);
        let counted_after_ms = overdue_after_ms - overdue_after_ms / EARLY_PARTS;
        for reply in &mut self.replies {
            if reply.silence_ms(now_ms) < counted_after_ms || !reply.is_countable(proposer) {
                continue;
            }
            reply.overdue = reply.overdue.saturating_add(1);
            reply.heard_ms = now_ms;
            reply.was_counted_early |= !reply.has_period_begun(proposer);
            // A drop refuses all requests that began before this one, so they must have had their answers.
            if reply.overdue >= OVERDUE_MAX && reply.was_counted_early {
                reply.end();
            }
        }
        let is_due = |reply: &mut KeptReply| reply.overdue >= OVERDUE_MAX;
        for KeptReply { keeping, was_retry, .. } in self.replies.extract_if(.., is_due) {
            // For a retry without an extension, which a node of an earlier protocol version asks for.
            recent.raise_horizons(keeping.first, was_retry);
            let dropped = self.dropped.get_or_insert(keeping);
            dropped.first = dropped.first.max(keeping.first);
            dropped.until = dropped.until.max(keeping.until);
        }
    }

    /// The time at which the longest silent receiver was last heard. A reply that has ended counts from the
    /// start of its period, since it cannot be dropped earlier.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        let since_ms = |reply: &KeptReply| match reply.has_ended {
            true => reply.heard_ms.max(reply.keeping.first.ms()),
            false => reply.heard_ms,
        };
        self.replies.iter().map(since_ms).min()
    }

    /// The time from which the record of the dropped replies can be removed.
    pub(super) fn dropped_until_ms(&self) -> Option<u64> {
        self.dropped.map(|dropped| dropped.until.ms().saturating_add(EXPIRY_MARGIN_MS))
    }

    /// See [`crate::KeyState::without_values`].
    pub(super) fn clear_contents(&mut self) {
        self.replies.iter_mut().for_each(|reply| reply.content.clear());
    }

    /// A slight overestimate of the encoded size.
    pub(super) fn encoded_size_hint(&self) -> usize {
        let replies = self.replies.iter().map(|reply| HEADER_BYTES_MAX + reply.content.len());
        HEADER_BYTES_MAX + ReplyClock::ENCODED_BYTES_MAX + replies.sum::<usize>()
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        out.push(flag(PART_DROPPED, self.dropped.is_some()) | flag(PART_CLOCK, self.clock.is_some()));
        if let Some(dropped) = self.dropped {
            put_keeping(out, dropped);
        }
        if let Some(clock) = self.clock {
            clock.encode_into(out);
        }
        put_length(out, self.replies.len());
        for reply in &self.replies {
            out.extend_from_slice(&reply.hash.to_le_bytes());
            out.extend_from_slice(&reply.receiver.to_le_bytes());
            put_keeping(out, reply.keeping);
            out.push(
                flag(FLAG_RETRY, reply.was_retry)
                    | flag(FLAG_NO_ROOM, reply.had_no_room)
                    | flag(FLAG_COUNTED_EARLY, reply.was_counted_early)
                    | flag(FLAG_ENDED, reply.has_ended),
            );
            out.push(reply.overdue);
            put_varint(out, reply.heard_ms);
            put_length_prefixed(out, &reply.content);
        }
    }

    /// `keep` returns its argument, or nothing to strip the contents.
    pub(super) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<KeptReplies> {
        let parts = reader.byte().filter(|parts| parts & !(PART_DROPPED | PART_CLOCK) == 0)?;
        let dropped = if parts & PART_DROPPED != 0 { Some(read_keeping(reader)?) } else { None };
        let clock = if parts & PART_CLOCK != 0 { Some(ReplyClock::read(reader)?) } else { None };
        let count = reader.count(ENCODED_BYTES_MIN)?;
        let replies = (0..count).map(|_| read_reply(reader, &keep)).collect::<Option<_>>()?;
        let kept = KeptReplies { replies, dropped, clock };
        (!kept.is_empty()).then_some(kept)
    }
}

fn put_keeping(out: &mut Vec<u8>, keeping: Keeping) {
    out.extend_from_slice(&keeping.first.0.to_le_bytes());
    out.extend_from_slice(&keeping.until.0.to_le_bytes());
}

fn read_keeping(reader: &mut ByteReader<'_>) -> Option<Keeping> {
    Some(Keeping { first: Hlc(reader.u64()?), until: Hlc(reader.u64()?) })
}

fn read_reply(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<KeptReply> {
    let hash = reader.u64()?;
    let receiver = reader.u64()?;
    let keeping = read_keeping(reader)?;
    let flags = reader.byte().filter(|flags| flags & !FLAGS_ALL == 0)?;
    let overdue = reader.byte()?;
    let heard_ms = reader.canonical_varint()?;
    let length = reader.count(1)?;
    Some(KeptReply {
        hash,
        receiver,
        keeping,
        was_retry: flags & FLAG_RETRY != 0,
        had_no_room: flags & FLAG_NO_ROOM != 0,
        overdue,
        was_counted_early: flags & FLAG_COUNTED_EARLY != 0,
        has_ended: flags & FLAG_ENDED != 0,
        heard_ms,
        content: keep(reader.take(length)?),
    })
}
