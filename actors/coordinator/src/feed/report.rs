//! The keys that a page reports, and the write-backs and consensus reads that must precede its reply.
//!
//! Invariant (I-297): every reported state is durable on a quorum. So is the state of each deleted key in a
//! resynchronized range, which the consumer deletes without an event.
//!
//! Deliberately absent: restarts, since a late reply could be taken for that of another key. The client
//! repeats a page that fails here.

use super::answers::PageAnswers;
use super::outcome;
use super::scope::FeedScope;
use super::verdict::KeyVerdict;
use super::write_back::WriteBack;
use crate::queries::scan::form::ScanForm;
use crate::queries::scan::registers::read_up_to;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{KeyState, KeyspaceName, NodeId};
use anser_proto::client::Failure;
use anser_proto::feed::read::{FeedKey, FeedPage, FeedReply};
use anser_proto::queries::range::{Boundary, PageOrder};
use anser_proto::replicate::KeyLocation;
use anser_proto::{Address, Body, Role, Tick};

/// The attempt number of the first unsettled key. Those of listings and lookups are lower.
pub(super) const FIRST_UNSETTLED: Attempt = Attempt(128);
/// A page ends once this many keys need a write-back or a read.
const UNSETTLED_MAX: usize = 64;
/// A page ends before the key that would make it larger, unless that is its first.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The facts of a page whose answers are complete.
#[derive(Debug)]
pub(super) struct ReportBasis {
    pub header: RequestHeader,
    pub keyspace: KeyspaceName,
    pub place: KeyLocation,
    pub form: ScanForm,
    /// The replicas whose answers count. They are a quorum.
    pub read: Vec<NodeId>,
    pub is_resync: bool,
}

#[derive(Debug)]
pub(super) struct PageReport {
    basis: ReportBasis,
    changes: Vec<FeedKey>,
    next: Option<Boundary>,
    /// By the attempt number of the key's requests.
    unsettled: BTreeMap<Attempt, UnsettledKey>,
    /// Most reads in flight. It falls when the coordinator has no room for another.
    reads_max: usize,
}

#[derive(Debug)]
struct UnsettledKey {
    /// The key's index in the changes.
    index: usize,
    write_back: Option<WriteBack>,
    /// The size of the largest collection that the read returns whole; `None` if no read is needed.
    read_bytes_max: Option<usize>,
    is_reading: bool,
}

impl PageReport {
    /// Selects the keys to report, and starts their write-backs.
    pub fn new(
        basis: ReportBasis,
        answers: PageAnswers,
        scope: &FeedScope,
        cx: &mut Cx<'_>,
    ) -> Result<PageReport, Failure> {
        let now_ms = cx.now.wall_ms;
        let read = basis.read.clone();
        let mut report = PageReport {
            basis,
            changes: Vec::new(),
            next: answers.end.clone(),
            unsettled: BTreeMap::new(),
            reads_max: UNSETTLED_MAX,
        };
        let ReportBasis { header, place, form, is_resync, .. } = report.basis;
        let mut attempts = (FIRST_UNSETTLED.0..Attempt::CONFIRMING.0).map(Attempt);
        let mut bytes = 0;
        for (position, key, KeyVerdict { merged, holders, is_covered }) in
            answers.into_verdicts(&read, now_ms)
        {
            if is_covered && !is_resync {
                continue;
            }
            let is_on_quorum = scope.quorum.met_by(&holders);
            let mut change = FeedKey { position, key, content: None };
            let read_bytes = fill(&mut change, &merged, is_on_quorum, form, now_ms);
            bytes += change.payload_bytes() + read_bytes.unwrap_or(0);
            let is_full = bytes > PAGE_BYTES_MAX || report.unsettled.len() >= UNSETTLED_MAX;
            if is_full && report.end_before(&change) {
                break;
            }
            if !is_on_quorum || read_bytes.is_some() {
                // The spare numbers are for keys that share the last position.
                let attempt = attempts.next().ok_or(Failure::Overloaded)?;
                let header = RequestHeader { attempt, ..header };
                let unsettled = UnsettledKey {
                    index: report.changes.len(),
                    write_back: (!is_on_quorum)
                        .then(|| WriteBack::new(header, place, change.key.clone(), &merged, holders)),
                    read_bytes_max: read_bytes.is_some().then_some(form.paged_bytes_max()),
                    is_reading: false,
                };
                report.unsettled.insert(attempt, unsettled);
            }
            report.changes.push(change);
        }
        for write_back in report.unsettled.values_mut().filter_map(|key| key.write_back.as_mut()) {
            write_back.start(&read, cx);
        }
        Ok(report)
    }

    pub fn wakes_at(&self) -> Option<Tick> {
        self.unsettled.values().filter_map(|key| key.write_back.as_ref()?.wakes_at()).min()
    }

    pub fn on_answer(
        &mut self,
        from: Address,
        attempt: Attempt,
        body: Body,
        cx: &mut Cx<'_>,
    ) -> Result<(), Failure> {
        let other_reads = self.reads().saturating_sub(1);
        let Some(key) = self.unsettled.get_mut(&attempt) else { return Ok(()) };
        if let Some(write_back) = &mut key.write_back {
            return write_back.on_answer(from.node, body, cx);
        }
        // A surplus acknowledgement of the write-back, or a notice that the read waits for a transaction.
        if from.role == Role::Replica || matches!(body, Body::Blocked) {
            return Ok(());
        }
        key.is_reading = false;
        match self.basis.form.of_read(body) {
            Ok(content) => {
                key.read_bytes_max = None;
                if let Some(change) = self.changes.get_mut(key.index) {
                    change.content = content;
                }
            }
            // One damaged collection must not stop the feed. Its summary needs no page.
            Err(failure) if failure.is_data_loss() && key.read_bytes_max != Some(0) => {
                key.read_bytes_max = Some(0)
            }
            // The next attempt at the page would start as many reads, and fail again.
            Err(Failure::Overloaded) if other_reads > 0 => self.reads_max = other_reads,
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Takes the next step for each unsettled key, and replies once there is none.
    pub fn advance(&mut self, scope: &FeedScope, cx: &mut Cx<'_>) -> Progress {
        let mut reads = self.reads();
        for (attempt, key) in &mut self.unsettled {
            // The read follows the write-back. Otherwise its quorum could miss a proposal on a minority,
            // which might be decided later without a new entry on that minority.
            match key.write_back.as_mut().map(|write_back| write_back.advance(scope, cx)) {
                Some(Progress::Wait) => continue,
                Some(Progress::Failed(failure)) => return Progress::Failed(failure),
                Some(Progress::Done(())) | None => key.write_back = None,
            }
            if !key.is_reading
                && reads < self.reads_max
                && let Some(bytes_max) = key.read_bytes_max
                && let Some(change) = self.changes.get(key.index)
            {
                let header = RequestHeader { attempt: *attempt, ..self.basis.header };
                read_up_to(&self.basis.keyspace, &change.key, bytes_max, header, cx);
                key.is_reading = true;
                reads += 1;
            }
        }
        self.unsettled.retain(|_, key| key.write_back.is_some() || key.read_bytes_max.is_some());
        if self.unsettled.is_empty() { self.reply(scope, cx) } else { Progress::Wait }
    }

    fn reads(&self) -> usize {
        self.unsettled.values().filter(|key| key.is_reading).count()
    }

    fn reply(&mut self, scope: &FeedScope, cx: &mut Cx<'_>) -> Progress {
        // Values may have grown between their listing and their read.
        let mut bytes = 0;
        for change in core::mem::take(&mut self.changes) {
            bytes += change.payload_bytes();
            if bytes > PAGE_BYTES_MAX && self.end_before(&change) {
                break;
            }
            self.changes.push(change);
        }
        let mut changes = core::mem::take(&mut self.changes);
        let is_resync = self.basis.is_resync;
        if is_resync {
            changes.retain(|change| change.content.is_some());
            cx.out.count(Count::FeedResync);
        }
        let mut answered = core::mem::take(&mut self.basis.read);
        answered.retain(|node| scope.current.contains(node));
        answered.sort_unstable();
        Progress::Done(outcome(FeedReply::Page(FeedPage {
            changes,
            next: self.next.take(),
            is_resync,
            answered,
        })))
    }

    /// Ends the page between its last key and `following`. Returns false if no page can end there.
    fn end_before(&mut self, following: &FeedKey) -> bool {
        let order = self.basis.form.order;
        let Some(last) = self.changes.last() else { return false };
        if order == PageOrder::Positions && last.position == following.position {
            return false;
        }
        self.next = Some(order.end_before(following.position, &following.key));
        true
    }
}

/// Sets a key's content from its merged state. If the key must be read through consensus instead, returns
/// the expected size of the result.
fn fill(
    change: &mut FeedKey,
    merged: &KeyState,
    is_on_quorum: bool,
    form: ScanForm,
    now_ms: u64,
) -> Option<usize> {
    let Some(register) = merged.register() else {
        change.content = form.of_state(merged, now_ms);
        return None;
    };
    if is_on_quorum && register.allows_fast_read(now_ms) {
        change.content = register.entry().and_then(|entry| form.listed_content(entry));
        if change.content.is_some() || register.entry().is_none() {
            return None;
        }
    }
    Some(register.entry().map_or(0, |entry| entry.value.payload_bytes()))
}
