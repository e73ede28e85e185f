//! Admits and begins the pages of scans and range queries.
//!
//! A foreground page is shed like a get. All other pages share one small limit.

use super::Coordinator;
use super::admission::Demand;
use crate::queries::scan::{PAGES_MAX, PageRequest, ScanPage};
use crate::quorum::operation::{Cx, Input, OpMachine};
use crate::quorum::requester::Requester;
use crate::quorum::timers::OpNumber;
use crate::types::precedence::Precedence;
use alloc::boxed::Box;
use anser_machine::{Now, Op, Outbox};
use anser_proto::client::{Failure, Outcome};
use anser_proto::queries::range::RangeRequest;

impl Coordinator {
    pub(super) fn scan(&mut self, requester: Requester, request: PageRequest, now: Now, out: &mut Outbox) {
        let mut requester = Requester { kind: Op::Scan, ..requester };
        if let Err(failure) = self.start_page(&mut requester, request, now, out) {
            self.answer(requester, Outcome::Failed(failure), now, out);
        }
    }

    pub(super) fn range(&mut self, requester: Requester, request: RangeRequest, now: Now, out: &mut Outbox) {
        let mut requester = Requester { kind: Op::Range, ..requester };
        let started = PageRequest::of_range(&self.view, request)
            .and_then(|request| self.start_page(&mut requester, request, now, out));
        if let Err(failure) = started {
            self.answer(requester, Outcome::Failed(failure), now, out);
        }
    }

    pub(super) fn start_page(
        &mut self,
        requester: &mut Requester,
        request: PageRequest,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let scan = &request.scan;
        let answer_by = self.admit(requester, now)?;
        let (keyspace_info, plan) = request.route(&mut self.view)?;
        requester.keyspace = Some(keyspace_info.id);
        request.check_grouping(keyspace_info.is_grouped)?;
        let op = if request.is_foreground() {
            let demand = Demand {
                keyspace: &scan.keyspace,
                level: scan.level,
                bytes: 0,
                is_in_doubt: false,
                precedence: Precedence::Ordinary,
            };
            self.take_permit(&demand, &keyspace_info, requester)?;
            self.view.next_number()
        } else {
            self.admit_background_page()?
        };
        let mut page = Box::new(ScanPage::new(op, now.tick, answer_by, request, keyspace_info, plan));
        let progress = page.on(Input::Timeout, &mut Cx { view: &mut self.view, now, out });
        self.add(op, *requester, page, progress, now, out);
        Ok(())
    }

    /// Numbers an operation that counts against the limit on pages.
    pub(super) fn admit_background_page(&mut self) -> Result<OpNumber, Failure> {
        let op = self.view.next_number();
        self.pages.retain(|page| self.operations.contains_key(page));
        if self.pages.len() >= PAGES_MAX {
            return Err(Failure::Overloaded);
        }
        self.pages.push(op);
        Ok(op)
    }
}
