//! Sends the requests of one thread's connections to the node in batches, and hands out the replies.
//!
//! One task does both. It runs on the same thread, after the connections that were ready with it, so
//! their requests form one batch without a timer or a thread switch.
//!
//! Invariant: every call ends, with a reply or shortly after its deadline. Deliberately absent: a timer per
//! call; one periodic sweep finds the lost ones.

use super::Abandonment;
use super::mailbox::{GatewayHost, Mailbox, Mailboxes};
use anser_model::{Hlc, Key, NodeId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::objection::Objection;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use foldhash::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::hash_map::Entry;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// The interval between searches for calls without a reply.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How long past its deadline a call waits. Actors reply by the deadline, unless they are restarting.
const GRACE_MS: u64 = 250;

/// A request that awaits its reply.
struct AwaitedReply {
    /// The only node that may reply. Another one may still answer a request of this node's previous process.
    to: NodeId,
    deadline: Tick,
    /// Set when the call ends: the reply, or `None` if there was none.
    result: Cell<Option<Option<Body>>>,
    waker: Cell<Option<Waker>>,
    /// Set if the request is a write that nobody awaits any more. It is dropped with the call.
    abandonment: Cell<Option<Abandonment>>,
}

impl AwaitedReply {
    fn end(&self, reply: Option<Body>) {
        self.result.set(Some(reply));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// The requests in flight.
pub(super) struct Exchange {
    pub(super) node: Box<dyn GatewayHost>,
    mailboxes: Arc<Mailboxes>,
    /// This thread's mailbox.
    mailbox: Arc<Mailbox>,
    /// The thread's number, which is the generation of its operations.
    thread: u32,
    address: Address,
    next_seq: Cell<u64>,
    unsent: RefCell<Vec<Envelope>>,
    calls: RefCell<HashMap<u64, Rc<AwaitedReply>>>,
}

impl Exchange {
    /// Spawns the exchange's local task.
    pub(super) fn start(
        node: Box<dyn GatewayHost>,
        mailboxes: &Arc<Mailboxes>,
        thread: usize,
    ) -> Rc<Exchange> {
        let Some(mailbox) = mailboxes.get(thread) else { unreachable!("thread {thread} has no mailbox") };
        let address = node.address();
        let exchange = Rc::new(Exchange {
            node,
            mailboxes: Arc::clone(mailboxes),
            mailbox: Arc::clone(mailbox),
            thread: thread as u32,
            address,
            next_seq: Cell::default(),
            unsent: RefCell::default(),
            calls: RefCell::default(),
        });
        tokio::task::spawn_local(Rc::clone(&exchange).run());
        exchange
    }

    /// Addresses a request to one of this node's actors.
    pub(super) fn envelope(&self, to: Role, deadline: Tick, body: Body) -> Envelope {
        let seq = self.next_seq.replace(self.next_seq.get() + 1);
        Envelope {
            from: self.address,
            to: Address { node: self.address.node, role: to, slot: 0 },
            op: OpId { generation: self.thread, seq },
            ring_version: RingVersion::default(),
            deadline,
            body,
        }
    }

    /// The sequence number that the next request gets.
    pub(super) fn next_seq(&self) -> u64 {
        self.next_seq.get()
    }

    /// Keeps the result of `abandon` until the request with this sequence number ends, if it is in flight.
    pub(super) fn abandon_call(&self, seq: u64, abandon: impl FnOnce() -> Abandonment) {
        if let Some(call) = self.calls.borrow().get(&seq) {
            call.abandonment.set(Some(abandon()));
        }
    }

    /// Sends a request, and returns its future reply; `None` if there is none by its deadline. Dropping the
    /// future does not cancel the request.
    pub(super) fn call(&self, request: Envelope) -> impl Future<Output = Option<Body>> + use<> {
        let call = Rc::new(AwaitedReply {
            to: request.to.node,
            deadline: request.deadline,
            result: Cell::new(None),
            waker: Cell::new(None),
            abandonment: Cell::new(None),
        });
        self.calls.borrow_mut().insert(request.op.seq, Rc::clone(&call));
        let mut unsent = self.unsent.borrow_mut();
        if unsent.is_empty() {
            self.mailbox.wake.notify_one();
        }
        unsent.push(request);
        poll_fn(move |context| {
            call.result.take().map_or_else(
                || {
                    call.waker.set(Some(context.waker().clone()));
                    Poll::Pending
                },
                Poll::Ready,
            )
        })
    }

    async fn run(self: Rc<Exchange>) {
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut replies = Vec::new();
        loop {
            let has_calls = !self.calls.borrow().is_empty();
            let is_sweep_due = tokio::select! {
                biased;
                _ = sweeps.tick(), if has_calls => true,
                () = self.mailbox.wake.notified() => false,
            };
            self.send();
            self.mailbox.take_replies(&mut replies);
            let mut calls = self.calls.borrow_mut();
            for reply in replies.drain(..) {
                if reply.op.generation != self.thread {
                    self.forward(reply);
                } else if let Entry::Occupied(call) = calls.entry(reply.op.seq)
                    && call.get().to == reply.from.node
                {
                    call.remove().end(Some(body_of(reply)));
                }
            }
            if is_sweep_due {
                let now = self.node.tick();
                let lost = calls.extract_if(|_, call| call.deadline.plus_ms(GRACE_MS) <= now);
                lost.for_each(|(_, call)| call.end(None));
            }
        }
    }

    /// Passes a reply to the thread that awaits it. The replies of other members all reach the first thread.
    #[cold]
    fn forward(&self, reply: Envelope) {
        if let Some(mailbox) = self.mailboxes.get(reply.op.generation as usize) {
            mailbox.push([reply]);
        }
    }

    pub(super) fn take_unsent(&self, key: &Key, taken: &mut Vec<Envelope>) {
        let is_for_key = |request: &mut Envelope| match &request.body {
            Body::Client(ClientRequest::Execute(execute)) => execute.key == *key,
            _ => false,
        };
        taken.extend(self.unsent.borrow_mut().extract_if(.., is_for_key));
    }

    fn send(&self) {
        let count = self.unsent.borrow().len();
        if count > 0 {
            self.node.deliver(self.unsent.replace(Vec::with_capacity(count)));
        }
    }
}

/// The content of a reply. A coordinator reports a [damaged key](Objection::DamagedKey) as a refusal.
fn body_of(reply: Envelope) -> Body {
    match reply.body {
        Body::Refused(Refusal::Lost) if reply.from.role == Role::Coordinator => {
            let outcome = Outcome::Failed(Objection::DamagedKey.into());
            Body::ClientReply(ClientReply { clock: Hlc::default(), outcome })
        }
        body => body,
    }
}
