//! Admits and begins the requests of snapshots.
//!
//! Cuts and reads share the limit of a scan's pages. Renewals and releases take no capacity, so that overload
//! neither ends a snapshot nor prolongs its pins.

use super::Coordinator;
use crate::queries::scan::PageRequest;
use crate::queries::snapshot::changes::ExactPageRead;
use crate::queries::snapshot::pages::PinnedPageRead;
use crate::queries::snapshot::pass_on;
use crate::queries::snapshot::take::Take;
use crate::queries::validate::{validate_cut, validate_exact_page, validate_pinned_pages};
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use alloc::boxed::Box;
use anser_machine::{Now, Op, Outbox};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::client::{Failure, Outcome};
use anser_proto::queries::pin::PinAction;
use anser_proto::queries::snapshot::{ReadChanges, ReadPages, SnapshotRequest};

impl Coordinator {
    pub(super) fn snapshot(
        &mut self,
        requester: Requester,
        request: SnapshotRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut requester = Requester { kind: Op::Scan, ..requester };
        let mut cx = Cx { view: &mut self.view, now, out };
        // `Ok(None)` if an operation has begun, and will answer.
        let answer = match request {
            _ if cx.view.ring.is_none() => Err(Failure::NotReady),
            SnapshotRequest::Renew(pins) => pass_on(pins, PinAction::Renew, &mut cx).map(Some),
            SnapshotRequest::Release(pins) => pass_on(pins, PinAction::Release, &mut cx).map(Some),
            SnapshotRequest::Take(keyspaces) => self.take_cut(requester, &keyspaces, now, out).map(|()| None),
            SnapshotRequest::ReadKeys(read) => PageRequest::of_snapshot(read)
                .and_then(|request| self.start_page(&mut requester, request, now, out))
                .map(|()| None),
            SnapshotRequest::ReadChanges(read) => {
                self.read_exact_page(&mut requester, read, now, out).map(|()| None)
            }
            SnapshotRequest::ReadPages(read) => {
                self.read_pages(&mut requester, read, now, out).map(|()| None)
            }
        };
        if let Some(outcome) = answer.unwrap_or_else(|failure| Some(Outcome::Failed(failure))) {
            self.answer(requester, outcome, now, out);
        }
    }

    fn take_cut(
        &mut self,
        requester: Requester,
        keyspaces: &[(KeyspaceId, KeyspaceName)],
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let answer_by = self.admit(&requester, now)?;
        let keyspaces = validate_cut(&self.view, keyspaces)?;
        let op = self.admit_background_page()?;
        let (take, progress) =
            Take::start(op, answer_by, keyspaces, &mut Cx { view: &mut self.view, now, out })?;
        self.add(op, requester, Box::new(take), progress, now, out);
        Ok(())
    }

    fn read_exact_page(
        &mut self,
        requester: &mut Requester,
        request: ReadChanges,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let answer_by = self.admit(requester, now)?;
        validate_exact_page(&self.view, &request)?;
        requester.keyspace = Some(request.keyspace_id);
        let op = self.admit_background_page()?;
        let mut cx = Cx { view: &mut self.view, now, out };
        let (read, progress) = ExactPageRead::start(op, answer_by, request, &mut cx);
        self.add(op, *requester, Box::new(read), progress, now, out);
        Ok(())
    }

    fn read_pages(
        &mut self,
        requester: &mut Requester,
        request: ReadPages,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let answer_by = self.admit(requester, now)?;
        let plan = validate_pinned_pages(&self.view, &request)?;
        requester.keyspace = Some(request.keyspace_id);
        let op = self.admit_background_page()?;
        let mut cx = Cx { view: &mut self.view, now, out };
        let (read, progress) = PinnedPageRead::start(op, answer_by, request, &plan, &mut cx);
        self.add(op, *requester, Box::new(read), progress, now, out);
        Ok(())
    }
}
