//! The encoding of a register, which is kind 3 of a key state.
//!
//! The encoding is canonical. An empty register is encoded as the empty state of kind 1. Numbers are sizes in
//! bytes, and fields without one are varints.
//!
//! ```text
//! kind 3 | flags 1 | promised: time 8, owner 8
//!        | if proposal: ballot 16 if unclean, seq, revision 8, recent requests,
//!        |              if value: expires?, value (see `value_codec.rs`),
//!        |              if pending: intent and records (see `pending.rs`),
//!        |              if backed: trees and frozen edits (see `backing.rs`),
//!        |              if kept: unconfirmed replies (see `kept.rs`)
//! ```
//!
//! Other flags are refused.

use super::backing::Backing;
use super::kept::KeptReplies;
use super::pending::Pending;
use super::recent::RecentRequests;
use super::{Ballot, Proposal, ProposalId, Register};
use crate::encoding::{ByteReader, put_varint};
use crate::hlc::Hlc;
use crate::types::operation::{Entry, Revision, put_value, read_value};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

pub(in crate::state) const KIND: u8 = 3;
const FLAG_PROPOSAL: u8 = 1;
/// The proposal's ballot is below the promise.
const FLAG_UNCLEAN: u8 = 2;
const FLAG_VALUE: u8 = 4;
const FLAG_EXPIRES: u8 = 8;
/// The recent requests are packed. From data format 13.
const FLAG_PACKED: u8 = 16;
/// The key keeps replies, or has dropped one. From data format 13.
const FLAG_KEPT: u8 = 32;
/// The key has pages, or a pending flush.
const FLAG_BACKED: u8 = 64;
/// The key has unfinished transactions.
const FLAG_PENDING: u8 = 128;
/// Maximum size of everything but the value and the recent requests.
const HEADER_BYTES_MAX: usize = 2 + 16 + 16 + 10 + 8 + 10 + 1 + 10;

impl Register {
    /// Encodes a register that is not empty.
    pub(in crate::state) fn encode_non_empty(&self) -> Bytes {
        let recent_bytes = self.accepted.as_ref().map_or(0, |proposal| proposal.recent.encoded_size_hint());
        let value_bytes = self.entry().map_or(0, |entry| entry.value.stored_bytes());
        let backing_bytes = self.backing().map_or(0, Backing::encoded_size_hint);
        let kept_bytes = self.kept().map_or(0, KeptReplies::encoded_size_hint);
        let mut out =
            Vec::with_capacity(HEADER_BYTES_MAX + recent_bytes + value_bytes + backing_bytes + kept_bytes);
        out.extend_from_slice(&[KIND, self.flags()]);
        put_ballot(&mut out, self.promised);
        if let Some(proposal) = &self.accepted {
            if !self.is_clean() {
                put_ballot(&mut out, proposal.id.ballot);
            }
            put_varint(&mut out, proposal.id.seq);
            out.extend_from_slice(&proposal.revision.0.to_le_bytes());
            proposal.recent.encode_into(&mut out);
        }
        if let Some(Entry { value, expires_at_ms, .. }) = self.entry() {
            if let Some(expires_at_ms) = expires_at_ms {
                put_varint(&mut out, *expires_at_ms);
            }
            put_value(&mut out, value);
        }
        if let Some(pending) = self.pending() {
            pending.encode_into(&mut out);
        }
        if let Some(backing) = self.backing() {
            backing.encode_into(&mut out);
        }
        if let Some(kept) = self.kept() {
            kept.encode_into(&mut out);
        }
        Bytes::from(out)
    }

    fn flags(&self) -> u8 {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        flag(FLAG_PROPOSAL, self.accepted.is_some())
            | flag(FLAG_UNCLEAN, self.accepted.is_some() && !self.is_clean())
            | flag(FLAG_VALUE, self.entry().is_some())
            | flag(FLAG_EXPIRES, self.entry().is_some_and(|entry| entry.expires_at_ms.is_some()))
            | flag(FLAG_PACKED, self.accepted.as_ref().is_some_and(|proposal| proposal.recent.is_packed()))
            | flag(FLAG_KEPT, self.kept().is_some())
            | flag(FLAG_BACKED, self.backing().is_some())
            | flag(FLAG_PENDING, self.pending().is_some())
    }

    /// Reads the bytes after the kind. `keep` turns the value's bytes into the stored value.
    pub(in crate::state) fn read(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Self> {
        let flags = reader.byte()?;
        let mut register = Register::promise(read_ballot(reader)?);
        if flags & FLAG_PROPOSAL != 0 {
            let ballot = if flags & FLAG_UNCLEAN == 0 { register.promised } else { read_ballot(reader)? };
            let id = ProposalId { ballot, seq: reader.canonical_varint()? };
            let revision = Revision(reader.u64()?);
            let recent = RecentRequests::read(reader, flags & FLAG_PACKED != 0)?;
            let mut entry = None;
            if flags & FLAG_VALUE != 0 {
                let expires_at_ms =
                    if flags & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
                entry = Some(Entry { value: read_value(reader, &keep)?, revision, expires_at_ms });
            }
            let pending =
                if flags & FLAG_PENDING == 0 { None } else { Some(Box::new(Pending::read(reader, &keep)?)) };
            let backing =
                if flags & FLAG_BACKED == 0 { None } else { Some(Box::new(Backing::read(reader, &keep)?)) };
            let kept =
                if flags & FLAG_KEPT == 0 { None } else { Some(Box::new(KeptReplies::read(reader, &keep)?)) };
            register.accepted = Some(Proposal { id, entry, revision, recent, pending, backing, kept });
        }
        (register.flags() == flags && register.accepted_id().ballot <= register.promised).then_some(register)
    }

    /// [`Register::pending`] of an encoded state, with an empty value in its draft. A register without
    /// unfinished transactions is not decoded.
    pub fn encoded_pending(state: &[u8]) -> Option<Box<Pending>> {
        let body = state.strip_prefix(&[KIND])?;
        body.first().filter(|flags| *flags & FLAG_PENDING != 0)?;
        Register::read(&mut ByteReader::new(body), |_| Bytes::new())?.accepted?.pending
    }

    /// Whether an encoded state is a register, from its first byte.
    #[inline]
    pub fn is_encoded_in(state: &[u8]) -> bool {
        state.first() == Some(&KIND)
    }

    /// Decodes a state only if it is a register with a [`Backing`].
    pub fn decode_if_backed(state: &Bytes) -> Option<Register> {
        let body = state.strip_prefix(&[KIND])?;
        body.first().filter(|flags| *flags & FLAG_BACKED != 0)?;
        Register::read(&mut ByteReader::new(body), |part| state.slice_ref(part))
    }

    /// [`Register::dead_from_ms`] of the bytes after the kind. Most values never expire, and are not decoded.
    pub(in crate::state) fn read_dead_from_ms(reader: &mut ByteReader<'_>) -> Option<u64> {
        reader.rest().first().filter(|flags| {
            *flags & (FLAG_VALUE | FLAG_EXPIRES | FLAG_KEPT | FLAG_BACKED | FLAG_PENDING) != FLAG_VALUE
        })?;
        Register::read(reader, |_| Bytes::new())?.dead_from_ms()
    }
}

fn put_ballot(out: &mut Vec<u8>, ballot: Ballot) {
    out.extend_from_slice(&ballot.time.0.to_le_bytes());
    out.extend_from_slice(&ballot.owner.to_le_bytes());
}

fn read_ballot(reader: &mut ByteReader<'_>) -> Option<Ballot> {
    let ballot = Ballot { time: Hlc(reader.u64()?), owner: reader.u64()? };
    (ballot.time != Hlc::default()).then_some(ballot)
}
