//! Redis Sentinel: every gateway is a Sentinel. Its Redis port names itself as the master while its node is
//! ready. The Sentinel ports agree on a master for each client, since Redisson polls them at random.
//!
//! A library asks again only when its connection closes, or when it is sent `+switch-master`. A node that
//! stays up without a quorum therefore closes the connections of Sentinel's clients.
//!
//! Invariant: any other connection stays open, and gets its usual errors. Not `READONLY` errors, since some
//! libraries ignore them, and others would repeat a pipeline that has written.

pub(super) mod discovery;
pub(crate) mod monitor;
mod peers;
mod referrals;
mod switches;

use super::events::adds_only_events;
use super::{PortKind, Session};
use crate::lock::lock;
use anser_proto::gateway::Visitor;
use anser_resp::{Action, ConnectionAction, ErrorClass, ErrorReply, Frame, Spec, SubscriptionAction};
use referrals::Referrals;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use switches::Switches;
use tokio::time::Instant;

/// The library name of StackExchange.Redis, which sends `SENTINEL MASTERS` to every server when it connects.
const PROBING_LIBRARY: &[u8] = b"SE.Redis";

/// The state of Sentinel that all connections share.
#[derive(Default)]
pub(crate) struct Sentinel {
    referrals: Mutex<Referrals>,
    switches: Mutex<Switches>,
    /// Whether any client has used Sentinel. Until then, the node's standing is not monitored.
    is_used: AtomicBool,
    /// Whether the node has been unable to serve for a while.
    is_failing: AtomicBool,
    /// Whether that has lasted so long that the workers which may hold a job must move too.
    has_failed_for_long: AtomicBool,
}

impl Sentinel {
    #[cfg(test)]
    pub(crate) fn fail(&self) {
        self.is_failing.store(true, SeqCst);
    }

    /// Lets a connection that has just been opened count as referred.
    #[cfg(test)]
    pub(crate) fn refer_backdated(&self, visitor: Visitor) {
        self.is_used.store(true, SeqCst);
        lock(&self.referrals).add(visitor, Instant::now() - std::time::Duration::from_secs(1));
    }

    /// Notes that a client is being sent to this gateway, whose node was just found ready.
    pub(super) fn expect(&self, visitor: Visitor) {
        // The client connects before the monitor's next check.
        self.is_failing.store(false, SeqCst);
        self.add_referral(visitor);
    }

    fn add_referral(&self, visitor: Visitor) {
        self.is_used.store(true, SeqCst);
        lock(&self.referrals).add(visitor, Instant::now());
    }
}

/// How a connection's client has found this gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ClientOrigin {
    /// It has sent only commands that a connection to a Sentinel would send too.
    #[default]
    Unknown,
    /// By its own configuration.
    Direct,
    /// Probably through Sentinel, since the connection matches a referral.
    Referred,
    /// Like `Referred`, and a command has failed because the node cannot serve.
    Stranded,
    /// Through Sentinel, since it has sent `ROLE`.
    Confirmed,
}

impl ClientOrigin {
    /// Whether a failing node closes the connection. A referral alone is not enough, since it may have been
    /// meant for another connection. One that waits for a message or an element would never see an error.
    fn must_move(self, is_waiting: bool) -> bool {
        match self {
            ClientOrigin::Unknown | ClientOrigin::Direct => false,
            ClientOrigin::Referred => is_waiting,
            ClientOrigin::Stranded | ClientOrigin::Confirmed => true,
        }
    }
}

impl Session {
    /// Refuses the commands that the connection's port does not have.
    pub(crate) fn check_port(&self, spec: &Spec, action: &Action) -> Result<(), Frame> {
        if self.port == PortKind::Redis || is_served_by_sentinel(action) {
            return Ok(());
        }
        let name = spec.name();
        Err(Frame::error(format!("ERR unknown command '{name}' on the Sentinel port; send it to the master")))
    }

    /// Whether the connection closes instead of sending this error, which says that no master is known.
    /// redis-rb takes an error as final, and Predis and node-redis a reply without a master.
    pub(crate) fn must_ask_next_sentinel(&self, error: &ErrorReply) -> bool {
        error.code() == discovery::NO_MASTER_CODE.as_bytes()
            && self.origin.get() == ClientOrigin::Unknown
            && !self.client.details().library_name.starts_with(PROBING_LIBRARY)
    }

    /// Determines the connection's origin at its first command on data.
    pub(crate) fn note_command(&self, action: &Action) {
        if self.origin.get() == ClientOrigin::Unknown && uses_data(self.port, action) {
            let is_referred = self.claim_referral();
            self.origin.set(if is_referred { ClientOrigin::Referred } else { ClientOrigin::Direct });
        }
    }

    /// Notes an error that is being sent to the client.
    pub(crate) fn note_error(&self, error: &ErrorReply) {
        let is_outage = error.class == ErrorClass::Unavailable || error.code() == b"UNKNOWN";
        if is_outage
            && self.service.sentinel.is_failing.load(SeqCst)
            && self.origin.get() == ClientOrigin::Referred
        {
            self.origin.set(ClientOrigin::Stranded);
        }
    }

    /// Whether the connection must close, so that its client asks for another master. If the majority is
    /// away, there is none, and a client that holds a job would drop it.
    pub(crate) fn must_move(&self, is_blocking: bool) -> bool {
        if !self.service.sentinel.is_failing.load(SeqCst) {
            return false;
        }
        // A worker sends its next command as soon as it has its job. RQ abandons the job if that command
        // meets a closing connection.
        let is_idle_wait = is_blocking && !self.may_have_taken_job();
        self.origin.get().must_move(is_idle_wait || self.client.is_subscribed())
            && (is_idle_wait || !(self.may_hold_job() || self.stays_for_job()))
    }

    /// Whether the connection stays at a failing node for the sake of a job on its host. Celery gives up its
    /// pop even if only the connection of its subscriptions closes.
    pub(super) fn stays_for_job(&self) -> bool {
        !self.service.sentinel.has_failed_for_long.load(SeqCst) && self.may_host_hold_job()
    }

    /// Whether an error would send the client to Sentinel for another master.
    pub(super) fn would_move_after_error(&self) -> bool {
        self.service.sentinel.is_failing.load(SeqCst) && self.origin.get().must_move(true)
    }

    /// `ROLE`, with which libraries check the master that a Sentinel has named.
    pub(super) fn role(&self) -> Frame {
        if self.port == PortKind::Sentinel {
            let masters = vec![Frame::bulk(self.store().config().sentinel.name.clone())];
            return Frame::Array(vec![Frame::bulk("sentinel"), Frame::Array(masters)]);
        }
        self.service.sentinel.is_used.store(true, SeqCst);
        if self.origin.replace(ClientOrigin::Confirmed) == ClientOrigin::Unknown {
            // No other connection may take its referral.
            self.claim_referral();
        }
        Frame::Array(vec![Frame::bulk("master"), Frame::Integer(0), Frame::Array(Vec::new())])
    }

    /// Removes the referral that the connection has followed. Returns whether there was one.
    fn claim_referral(&self) -> bool {
        let sentinel = &self.service.sentinel;
        if !sentinel.is_used.load(SeqCst) {
            return false;
        }
        let visitor = self.visitor();
        lock(&sentinel.referrals).claim(&visitor, self.client.opened)
    }

    fn visitor(&self) -> Visitor {
        let library = &self.client.details().library_name;
        // Frameworks add their own name in parentheses, but not on every connection.
        let length = library.iter().position(|byte| *byte == b'(').unwrap_or(library.len());
        Visitor { host: self.client.address.ip().to_canonical(), library: library.slice(..length) }
    }
}

fn is_served_by_sentinel(action: &Action) -> bool {
    use ConnectionAction::*;
    match action {
        Action::Reply(_)
        | Action::Connection(Hello { .. } | Auth(_) | Client(_) | Quit | Reset)
        | Action::Connection(Info(_) | Role | Sentinel(_) | Subscription(_)) => true,
        Action::Connection(Select(_) | PubSub(_) | ConfigGet(_) | Wait { .. } | WaitForSync)
        | Action::Key { .. }
        | Action::Keys { .. }
        | Action::Pop(_)
        | Action::StreamRead(_)
        | Action::Compound { .. }
        | Action::Keyspace(_)
        | Action::Transaction(_)
        | Action::Script(_)
        | Action::Publish(_) => false,
    }
}

fn uses_data(port: PortKind, action: &Action) -> bool {
    match action {
        Action::Connection(ConnectionAction::Subscription(action @ SubscriptionAction::Add(..))) => {
            !adds_only_events(port, action)
        }
        Action::Connection(_) | Action::Reply(_) => false,
        Action::Key { .. }
        | Action::Keys { .. }
        | Action::Pop(_)
        | Action::StreamRead(_)
        | Action::Compound { .. }
        | Action::Keyspace(_)
        | Action::Transaction(_)
        | Action::Script(_)
        | Action::Publish(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_node_closes_only_the_connections_that_came_through_sentinel() {
        for (origin, when_idle, when_waiting) in [
            (ClientOrigin::Unknown, false, false),
            (ClientOrigin::Direct, false, false),
            (ClientOrigin::Referred, false, true),
            (ClientOrigin::Stranded, true, true),
            (ClientOrigin::Confirmed, true, true),
        ] {
            assert_eq!(
                [origin.must_move(false), origin.must_move(true)],
                [when_idle, when_waiting],
                "{origin:?}"
            );
        }
    }

    #[test]
    fn handshake_and_commands_for_sentinel_claim_no_referral() {
        let claims = |line: &'static str| {
            let arguments: Vec<_> = line.split(' ').map(bytes::Bytes::from).collect();
            uses_data(PortKind::Redis, &anser_resp::parse(&arguments, 0).unwrap())
        };
        for line in
            ["PING", "SELECT 2", "CLIENT SETINFO LIB-NAME a", "SENTINEL MASTERS", "SUBSCRIBE +switch-master"]
        {
            assert!(!claims(line), "{line}");
        }
        for line in ["GET k", "BRPOP k 1", "MULTI", "SUBSCRIBE news"] {
            assert!(claims(line), "{line}");
        }
    }
}
