//! Admits and begins the peeks of the local gateway.
//!
//! They take no permit of the load shedder, which would mistake their latency for that of a quorum.

use super::Coordinator;
use crate::consensus::peek::Peek;
use crate::consensus::request::Validated;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::types::precedence::Precedence;
use alloc::boxed::Box;
use anser_machine::{Now, Op, Outbox};
use anser_proto::client::{Failure, Outcome};
use anser_proto::consensus::register::ExecuteRequest;

impl Coordinator {
    pub(super) fn peek(&mut self, requester: Requester, request: ExecuteRequest, now: Now, out: &mut Outbox) {
        let mut requester = Requester { kind: Op::Get, ..requester };
        if let Err(failure) = self.start_peek(&mut requester, request, now, out) {
            self.answer(requester, Outcome::Failed(failure), now, out);
        }
    }

    fn start_peek(
        &mut self,
        requester: &mut Requester,
        request: ExecuteRequest,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let answer_by = self.admit_with_reserve(requester, Precedence::UnlockedRead.reserve(), now)?;
        let ring = self.view.ring.as_mut().ok_or(Failure::NotReady)?;
        let keyspace_info = ring.keyspace(&request.keyspace).ok_or(Failure::UnknownKeyspace)?;
        requester.keyspace = Some(keyspace_info.id);
        let role = requester.address.role;
        let validated = Validated::execute(&mut self.view, &keyspace_info, request, role)?;
        let op = self.view.next_number();
        let (peek, progress) =
            Peek::start(op, answer_by, validated, &mut Cx { view: &mut self.view, now, out });
        self.add(op, *requester, Box::new(peek), progress, now, out);
        Ok(())
    }
}
