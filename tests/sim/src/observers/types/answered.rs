//! Follows the writes that each node has answered, and checks that its later `Set`s are stamped above them.
//!
//! A coordinator forgets its clock when it restarts, or when the wall clock is set back. It never adopts a
//! timestamp that is far ahead, and so does not pass it on as an executor. Those writes are exempt.

use crate::actor::is_coordinator;
use crate::invariants::sets_follow_their_node;
use crate::kernel::true_wall_ms;
use crate::node::Node;
use crate::observers::View;
use crate::recorder::Invariant;
use anser_model::Hlc;
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::{Address, Body, Envelope, OpId};
use std::collections::HashMap;

/// A coordinator adopts timestamps up to a second ahead of its clock. The rest is a margin for the time
/// between that and its answer.
const ADOPTED_AHEAD_MS_MAX: u64 = 500;
/// A smaller change of a clock's error cannot make its coordinator forget such a timestamp.
const IGNORED_JUMP_MS_MAX: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct AnsweredWrites {
    nodes: HashMap<usize, NodeAnswers>,
    /// How often the coordinators of any node have had a reason to forget their clocks.
    resets: u64,
}

/// The answers of a node since its coordinators have last had a reason to forget their clocks.
#[derive(Debug, Default)]
struct NodeAnswers {
    /// The node's boot, and the sum of its coordinators' generations.
    life: (u32, u32),
    clock_error_ms: i64,
    /// The newest timestamp of an answered write, by slot.
    newest: HashMap<usize, Hlc>,
    waiting: HashMap<(Address, OpId), Arrival>,
}

/// An unanswered request, and what was known when it arrived.
#[derive(Debug)]
struct Arrival {
    number: usize,
    /// The newest answered write of its key.
    answered: Hlc,
    resets: u64,
}

impl AnsweredWrites {
    /// Observes a message just before an actor of node `n` handles it.
    pub fn observe_request(&mut self, view: &View<'_>, n: usize, envelope: &Envelope) {
        let resets = self.resets;
        let node = self.of_node(view, n);
        if let Body::Client(ClientRequest::Execute(execute)) = &envelope.body
            && let Some(number) = view.oracle.types.request_with(&execute.request.commands)
            && let Some(request) = view.oracle.types.requests.get(number)
        {
            let answered = node.newest.get(&request.slot).copied().unwrap_or_default();
            node.waiting.insert((envelope.from, envelope.op), Arrival { number, answered, resets });
        }
    }

    /// Observes a message that an actor of node `n` sends.
    pub fn observe_message(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        let latest_resets = self.resets;
        let node = self.of_node(view, n);
        let Body::ClientReply(ClientReply { outcome, .. }) = &envelope.body else { return };
        let Some(arrival) = node.waiting.remove(&(envelope.to, envelope.op)) else { return };
        let Arrival { number, answered, resets } = arrival;
        let request = &view.oracle.types.requests[number];
        let (Outcome::Executed(_), Some(write)) = (outcome, request.write) else { return };
        let issued = view.oracle.writes[write].issued;
        if request.execution.is_none() {
            let result = sets_follow_their_node::check(number, issued, answered);
            view.recorder.verify(Invariant::SetsFollowTheirNode, result);
        }
        // Any node may have executed the write.
        let is_near =
            |other: &Node| issued.ms() <= other.now(view.recorder.now()).wall_ms + ADOPTED_AHEAD_MS_MAX;
        if resets == latest_resets && view.nodes.iter().all(is_near) {
            let newest = node.newest.entry(request.slot).or_default();
            *newest = issued.max(*newest);
        }
    }

    fn of_node(&mut self, view: &View<'_>, n: usize) -> &mut NodeAnswers {
        let node = &view.nodes[n];
        let coordinators = node.hosts.iter().enumerate().filter(|(actor, _)| is_coordinator(*actor));
        let life = (node.boot, coordinators.fold(0, |sum: u32, (_, host)| sum.wrapping_add(host.generation)));
        let at = view.recorder.now();
        let clock_error_ms = node.now(at).wall_ms.wrapping_sub(true_wall_ms(at)).cast_signed();
        let answers = self.nodes.entry(n).or_default();
        if answers.life != life || answers.clock_error_ms.abs_diff(clock_error_ms) > IGNORED_JUMP_MS_MAX {
            *answers = NodeAnswers { life, clock_error_ms, ..NodeAnswers::default() };
            self.resets += 1;
        }
        answers
    }
}
