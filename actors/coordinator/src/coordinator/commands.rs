//! Admits and begins the requests of typed commands, in both modes.

use super::Coordinator;
use super::admission::{Admitted, Demand};
use crate::consensus::request::Validated;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::types::commands::{check_limits, kind, read_whole};
use crate::types::precedence::Precedence;
use crate::types::read::ReadCommands;
use crate::types::update::RoutedUpdate;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Now, Op, Outbox};
use anser_model::types::operation::{COMMANDS_MAX, Command};
use anser_proto::client::{Failure, GetRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::types::update::EarlyRead;
use anser_proto::{Role, Tick};

impl Coordinator {
    pub(super) fn execute(
        &mut self,
        requester: Requester,
        mut request: ExecuteRequest,
        early_read: Option<Box<EarlyRead>>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut requester = Requester { kind: kind(&request.request), ..requester };
        let level = if requester.kind == Op::Get { request.read_level } else { request.write_level };
        let is_in_doubt = requester.kind != Op::Get && request.request.retry;
        let demand = Demand {
            keyspace: &request.keyspace,
            level,
            bytes: request.payload_bytes(),
            is_in_doubt,
            precedence: Precedence::of(&request.request),
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        if self.may_be_over_limit(&requester, request.request.retry)
            && request.request.adds_data()
            && self.refuse_if_full(requester, &keyspace_info, &request.key, now, out)
        {
            return;
        }
        let from = requester.address;
        if keyspace_info.is_linearizable {
            let validated = Validated::execute(&mut self.view, &keyspace_info, request, from.role);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        read_whole(&mut request.request.commands);
        if request.request.commands.iter().any(Command::needs_register) || request.request.extension.is_some()
        {
            return self.answer(requester, Outcome::Failed(Failure::NotLinearizable), now, out);
        }
        let is_purge = from.role == Role::Replica && from.node == self.view.config.me;
        if request.request.is_read() && !is_purge {
            let ExecuteRequest { keyspace, key, request, read_level: level, .. } = request;
            let get = GetRequest { keyspace, key, level };
            return self.read_commands(requester, admitted, get, request.commands, now, out);
        }
        let mut cx = Cx { view: &mut self.view, now, out };
        match RoutedUpdate::new(cx.view, keyspace_info, request, early_read, is_purge) {
            Ok(update) => self.updates.start(requester, answer_by, update, &mut cx),
            Err(failure) => requester.answer(Outcome::Failed(failure), &mut cx),
        }
    }

    /// Begins a request to a linearizable keyspace, if it is valid.
    pub(super) fn start_call(
        &mut self,
        requester: Requester,
        answer_by: Tick,
        validated: Result<Validated, Failure>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut cx = Cx { view: &mut self.view, now, out };
        match validated {
            Ok(request) => self.registers.start(requester, answer_by, request, &mut cx),
            Err(failure) => requester.answer(Outcome::Failed(failure), &mut cx),
        }
    }

    /// Begins commands that only read a key of an available keyspace.
    fn read_commands(
        &mut self,
        mut requester: Requester,
        admitted: Admitted,
        request: GetRequest,
        commands: Vec<Command>,
        now: Now,
        out: &mut Outbox,
    ) {
        let routed = check_limits(&commands, COMMANDS_MAX, self.view.config.value_bytes_max)
            .and_then(|()| self.route_read(&mut requester, admitted, request, now));
        let mut read = match routed {
            Ok(read) => read,
            Err(failure) => return self.answer(requester, Outcome::Failed(failure), now, out),
        };
        if commands.iter().any(Command::is_conditional) {
            read = read.without_fallbacks();
        }
        self.begin_get(requester, read, ReadCommands(commands), now, out);
    }
}
