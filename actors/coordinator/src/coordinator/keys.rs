//! Admits and begins puts, deletes and gets. A linearizable keyspace passes them to its consensus.

use super::Coordinator;
use super::admission::{Admitted, Demand};
use crate::consensus::request::Validated;
use crate::quorum::failure::unmeetable;
use crate::quorum::get::{GetOperation, ReplyForm, Versions};
use crate::quorum::operation::Cx;
use crate::quorum::put::minters::PutSender;
use crate::quorum::put::wrong_clock::{ClockSetback, WrongClockRead};
use crate::quorum::put::{PutOperation, ValidatedPut};
use crate::quorum::read::{QuorumRead, Scope};
use crate::quorum::requester::Requester;
use crate::quorum::validate::{expiry, validate_get, validate_put};
use crate::quorum::write::WriteTarget;
use crate::types::precedence::Precedence;
use anser_machine::{Now, Op, Outbox};
use anser_model::state::VersionBody;
use anser_proto::Refusal;
use anser_proto::client::{Failure, GetRequest, Outcome, PutRequest};

impl Coordinator {
    pub(super) fn put(
        &mut self,
        requester: Requester,
        sender: PutSender,
        request: PutRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let kind = match request.body {
            VersionBody::Value(_) => Op::Put,
            VersionBody::Tombstone => Op::Delete,
        };
        let mut requester = Requester { kind, ..requester };
        self.view.learn_stamp(request.issued);
        let demand = Demand {
            keyspace: &request.keyspace,
            level: request.level,
            bytes: request.payload_bytes(),
            is_in_doubt: request.retry,
            precedence: Precedence::Ordinary,
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        if self.may_be_over_limit(&requester, request.retry)
            && kind == Op::Put
            && self.refuse_if_full(requester, &keyspace_info, &request.key, now, out)
        {
            return;
        }
        if keyspace_info.is_linearizable {
            let validated = Validated::put(&mut self.view, &keyspace_info, request);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        let (plan, seen) = match validate_put(&mut self.view, &keyspace_info, &request) {
            Ok(valid) => valid,
            Err(failure) => {
                return self.refuse_put(
                    requester,
                    Admitted { answer_by, keyspace_info },
                    request,
                    failure,
                    now,
                    out,
                );
            }
        };
        requester.keyspace = Some(keyspace_info.id);
        // A put is forwarded to its minter. If the rings differ, the sender must choose another one.
        let me = self.view.config.me;
        let is_fallback = keyspace_info.is_sloppy() && plan.is_fallback(&me);
        if sender == PutSender::Coordinator && !plan.is_current_replica(&me) && !is_fallback {
            return requester.refuse(Refusal::NotServing, &self.view, out);
        }
        let op = self.view.next_number();
        let request = PutRequest { expires: expiry(&keyspace_info, &request, now.wall_ms), ..request };
        let validated = ValidatedPut { op, answer_by, keyspace_info, request, seen, plan };
        let (put, progress) =
            PutOperation::start(validated, sender, &mut Cx { view: &mut self.view, now, out });
        self.add(op, requester, put, progress, now, out);
    }

    /// Answers an invalid put. If its context has a timestamp from a wrong clock, the key is read first.
    fn refuse_put(
        &mut self,
        mut requester: Requester,
        admitted: Admitted,
        request: PutRequest,
        failure: Failure,
        now: Now,
        out: &mut Outbox,
    ) {
        let Some(setback) = ClockSetback::of_refusal(&failure, &Cx { view: &mut self.view, now, out }) else {
            return self.answer(requester, Outcome::Failed(failure), now, out);
        };
        let Admitted { answer_by, keyspace_info } = admitted;
        let level = request.level.unwrap_or(keyspace_info.write);
        let Some((keyspace_info, plan)) = self.view.route(keyspace_info.id, &request.key, level) else {
            return self.answer(requester, Outcome::Failed(Failure::UnknownKeyspace), now, out);
        };
        if let Err(why) = plan.need {
            return self.answer(requester, Outcome::Failed(unmeetable(why)), now, out);
        }
        requester.keyspace = Some(keyspace_info.id);
        let op = self.view.next_number();
        let target = WriteTarget { op, answer_by, keyspace_info, plan, key: request.key };
        let (read, progress) =
            WrongClockRead::start(target, setback, &mut Cx { view: &mut self.view, now, out });
        self.add(op, requester, read, progress, now, out);
    }

    pub(super) fn get(&mut self, mut requester: Requester, request: GetRequest, now: Now, out: &mut Outbox) {
        let demand = Demand {
            keyspace: &request.keyspace,
            level: request.level,
            bytes: 0,
            is_in_doubt: false,
            precedence: Precedence::Ordinary,
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        if keyspace_info.is_linearizable {
            let validated = Validated::get(&mut self.view, &keyspace_info, request.key);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        match self.route_read(&mut requester, admitted, request, now) {
            Ok(read) => self.begin_get(requester, read, Versions, now, out),
            Err(failure) => self.answer(requester, Outcome::Failed(failure), now, out),
        }
    }

    /// Validates a read of an available keyspace, and finds its replicas.
    pub(super) fn route_read(
        &mut self,
        requester: &mut Requester,
        Admitted { answer_by, keyspace_info }: Admitted,
        request: GetRequest,
        now: Now,
    ) -> Result<QuorumRead, Failure> {
        let plan = validate_get(&mut self.view, &keyspace_info, &request)?;
        requester.keyspace = Some(keyspace_info.id);
        let op = self.view.next_number();
        Ok(QuorumRead::new(op, answer_by, keyspace_info, plan, request.key, Scope::State, now.tick))
    }

    pub(super) fn begin_get(
        &mut self,
        requester: Requester,
        read: QuorumRead,
        form: impl ReplyForm + 'static,
        now: Now,
        out: &mut Outbox,
    ) {
        let op = read.op();
        let (get, progress) = GetOperation::start(read, form, &mut Cx { view: &mut self.view, now, out });
        self.add(op, requester, get, progress, now, out);
    }
}
