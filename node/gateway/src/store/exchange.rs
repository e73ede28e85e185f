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
use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// The interval between searches for calls without a reply.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How long past its deadline a call waits. Actors reply by the deadline, unless they are restarting.
const GRACE_MS: u64 = 250;

/// A request that awaits its reply.
struct Call {
    /// The only node that may reply. Another one may still answer a request of this node's previous process.
    to: NodeId,
    deadline: Tick,
    slot: ReplySlot,
    /// Set if the request is a write that nobody awaits any more. It is dropped with the call.
    abandonment: Option<Abandonment>,
}

/// The ends of some calls, for the task that awaits them. It holds at most one for each of its slots.
#[derive(Default)]
pub(crate) struct ReplyInbox(Rc<InboxState>);

#[derive(Default)]
struct InboxState {
    /// The index of each call's slot, with its reply, or `None` if there was none.
    ended: RefCell<VecDeque<(usize, Option<Body>)>>,
    waker: Cell<Option<Waker>>,
}

/// The place of one call's reply.
pub(crate) struct ReplySlot {
    inbox: Rc<InboxState>,
    index: usize,
}

impl ReplyInbox {
    pub(crate) fn slot(&self, index: usize) -> ReplySlot {
        ReplySlot { inbox: Rc::clone(&self.0), index }
    }

    /// The index and the reply of a call that has ended. After `None`, the next such call wakes `cx`.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Option<(usize, Option<Body>)> {
        let ended = self.0.ended.borrow_mut().pop_front();
        if ended.is_none() {
            let known = self.0.waker.take().filter(|waker| waker.will_wake(cx.waker()));
            self.0.waker.set(Some(known.unwrap_or_else(|| cx.waker().clone())));
        }
        ended
    }
}

impl Call {
    fn end(self, reply: Option<Body>) {
        let ReplySlot { inbox, index } = self.slot;
        inbox.ended.borrow_mut().push_back((index, reply));
        if let Some(waker) = inbox.waker.take() {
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
    calls: RefCell<HashMap<u64, Call>>,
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
        if let Some(call) = self.calls.borrow_mut().get_mut(&seq) {
            call.abandonment = Some(abandon());
        }
    }

    /// Sends a request, and returns its future reply; `None` if there is none by its deadline. Dropping the
    /// future does not cancel the request.
    pub(super) fn call(&self, request: Envelope) -> impl Future<Output = Option<Body>> + use<> {
        let inbox = ReplyInbox::default();
        self.send_to_slot(request, inbox.slot(0));
        poll_fn(move |cx| inbox.poll(cx).map_or(Poll::Pending, |(_, reply)| Poll::Ready(reply)))
    }

    /// Like [`Exchange::call`], for a reply that arrives in `slot`.
    pub(super) fn send_to_slot(&self, request: Envelope, slot: ReplySlot) {
        let call = Call { to: request.to.node, deadline: request.deadline, slot, abandonment: None };
        self.calls.borrow_mut().insert(request.op.seq, call);
        let mut unsent = self.unsent.borrow_mut();
        if unsent.is_empty() {
            self.mailbox.wake.notify_one();
        }
        unsent.push(request);
    }

    async fn run(self: Rc<Exchange>) {
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_calls = !self.calls.borrow().is_empty();
            let is_sweep_due = tokio::select! {
                biased;
                _ = sweeps.tick(), if has_calls => true,
                () = self.mailbox.wake.notified() => false,
            };
            self.send();
            let replies = self.mailbox.take_replies();
            let mut calls = self.calls.borrow_mut();
            for reply in replies {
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
            mailbox.push(vec![reply]);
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
