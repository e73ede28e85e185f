//! The keys of a page of a linearizable keyspace, and the reads of those that the listings leave undecided.
//!
//! Invariant: a key is returned or omitted only on the evidence that a get needs. Either every listing of the
//! page has the same state, which allows a fast read, or the key is read on its own through consensus.

use super::form::ScanForm;
use super::states::{ReplicaListing, States};
use crate::consensus::request::read;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, PieceCommand};
use anser_model::{Key, KeyState, KeyspaceName};
use anser_proto::Body;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::queries::range::{Boundary, PageOrder, RangeReply};
use anser_proto::queries::scan::{LARGE_STATE_BYTES, ScannedKey};

/// Most keys of a page that are read on their own. The page ends before the next such key.
const READS_MAX: usize = 64;
/// The attempt number of the first such read. It is above those of the listings.
const FIRST_READ: u8 = 128;

/// A page whose listings are complete.
#[derive(Debug)]
pub(super) struct RegisterPage {
    form: ScanForm,
    /// The keys that are known to exist, in any order.
    entries: Vec<ScannedKey>,
    /// The position and key of each read, until it is answered.
    reads: Vec<Option<(u32, Key)>>,
    next: Option<Boundary>,
}

impl RegisterPage {
    /// Sorts the keys before `next` into decided and undecided ones. `listings` must be those of a quorum,
    /// which has no key between `next` and `next_start`.
    pub fn new(
        states: &mut States,
        listings: &[&ReplicaListing],
        next: Option<&Boundary>,
        next_start: Option<Boundary>,
        form: ScanForm,
        now_ms: u64,
    ) -> RegisterPage {
        let mut page = RegisterPage { form, entries: Vec::new(), reads: Vec::new(), next: next_start };
        let mut paged_bytes = 0;
        let mut previous = None;
        for (position, key, state) in states.unanimous(listings, next) {
            let is_separable =
                previous.replace(position) != Some(position) || form.order != PageOrder::Positions;
            if paged_bytes > LARGE_STATE_BYTES && is_separable {
                page.end_at(form.order.end_before(position, &key));
                break;
            }
            if let Some(register) =
                state.map(KeyState::into_register).filter(|register| register.allows_fast_read(now_ms))
            {
                let Some(entry) = register.entry() else { continue };
                if let Some(content) = form.listed_content(entry) {
                    page.entries.push(ScannedKey { position, key, content });
                    continue;
                }
                paged_bytes += entry.value.payload_bytes();
            }
            if page.reads.len() >= READS_MAX {
                page.end_at(form.order.end_before(position, &key));
                break;
            }
            page.reads.push(Some((position, key)));
        }
        page
    }

    /// Has the local coordinator read each undecided key, like a client's get.
    pub fn start_reads(
        &mut self,
        keyspace: &KeyspaceName,
        header: RequestHeader,
        cx: &mut Cx<'_>,
    ) -> Progress {
        for ((_, key), attempt) in self.reads.iter().flatten().zip(FIRST_READ..) {
            let header = RequestHeader { attempt: Attempt(attempt), ..header };
            read_up_to(keyspace, key, self.form.paged_bytes_max(), header, cx);
        }
        self.progress()
    }

    /// Handles the reply to a read. One that fails has had its retries, and fails the page.
    pub fn on_answer(&mut self, attempt: Attempt, body: Body) -> Progress {
        let read = attempt.0.checked_sub(FIRST_READ).and_then(|at| self.reads.get_mut(usize::from(at)));
        let Some((position, key)) = read.and_then(Option::take) else { return Progress::Wait };
        let content = match self.form.of_read(body) {
            Ok(content) => content,
            Err(failure) => return Progress::Failed(failure),
        };
        self.entries.extend(content.map(|content| ScannedKey { position, key, content }));
        self.progress()
    }

    fn end_at(&mut self, end: Boundary) {
        let includes = |position, key: &Key| self.form.order.includes(Some(&end), position, key.as_bytes());
        self.entries.retain(|entry| includes(entry.position, &entry.key));
        self.reads.retain(|read| read.as_ref().is_some_and(|(position, key)| includes(*position, key)));
        self.next = Some(end);
    }

    /// Replies once every read is answered.
    fn progress(&mut self) -> Progress {
        if self.reads.iter().any(Option::is_some) {
            return Progress::Wait;
        }
        let order = self.form.order;
        self.entries.sort_by(|a, b| order.compare((a.position, &a.key), (b.position, &b.key)));
        // Values may have grown since they were listed, and the page must still fit into a frame.
        let mut bytes = 0;
        let is_inseparable =
            |a: &ScannedKey, b: &ScannedKey| order == PageOrder::Positions && a.position == b.position;
        let excess = self.entries.chunk_by(is_inseparable).find(|keys| {
            let is_full = bytes > LARGE_STATE_BYTES;
            bytes += keys.iter().map(ScannedKey::payload_bytes).sum::<usize>();
            is_full
        });
        if let Some(first) = excess.and_then(<[_]>::first) {
            self.end_at(order.end_before(first.position, &first.key));
        }
        let entries = core::mem::take(&mut self.entries);
        Progress::Done(self.form.reply(RangeReply { entries, next: self.next.take(), unread: Vec::new() }))
    }
}

/// Has the local coordinator read a key through consensus. A collection over `bytes_max` is summarized.
pub(crate) fn read_up_to(
    keyspace: &KeyspaceName,
    key: &Key,
    bytes_max: usize,
    header: RequestHeader,
    cx: &mut Cx<'_>,
) {
    let command = Command::Piece(PieceCommand::ReadUpTo(bytes_max as u64));
    let request = ExecuteRequest {
        keyspace: keyspace.clone(),
        key: key.clone(),
        request: Request { commands: vec![command], ..read() },
        read_level: None,
        write_level: None,
    };
    cx.out.send(cx.view.envelope(cx.view.address(), header, Body::ForwardExecute(Box::new(request))));
}
