//! Admits and begins the copy of a key from another data centre. It counts as a get at `each_quorum`.

use super::Coordinator;
use super::admission::{Admitted, Demand};
use crate::quorum::operation::Cx;
use crate::quorum::read::CopyOperation;
use crate::quorum::requester::Requester;
use crate::types::precedence::Precedence;
use alloc::boxed::Box;
use anser_machine::{Now, Outbox};
use anser_model::Level;
use anser_proto::client::Outcome;
use anser_proto::quorum::catch_up::CopyRequest;

impl Coordinator {
    pub(super) fn copy(
        &mut self,
        mut requester: Requester,
        request: CopyRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let demand = Demand {
            keyspace: &request.keyspace,
            level: Some(Level::EachQuorum),
            bytes: 0,
            is_in_doubt: false,
            precedence: Precedence::Ordinary,
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        requester.keyspace = Some(keyspace_info.id);
        let op = self.view.next_number();
        let mut cx = Cx { view: &mut self.view, now, out };
        match CopyOperation::start(op, answer_by, keyspace_info, request, &mut cx) {
            Ok((copy, progress)) => self.add(op, requester, Box::new(copy), progress, now, out),
            Err(failure) => self.answer(requester, Outcome::Failed(failure), now, out),
        }
    }
}
