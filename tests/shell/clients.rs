//! Simulated clients. Each reads and writes its own key sequentially, and checks the results of its reads.

use crate::runtime::now_at;
use anser_model::{Hlc, Key, KeyspaceName, Level, RequestId, VersionBody};
use anser_proto::client::{
    ClientReply, ClientRequest, ContextArg, Failure, GetReply, GetRequest, Outcome, PutRequest,
};
use anser_proto::{Body, OpId, Refusal};
use anser_sim::SimRng;
use bytes::Bytes;

/// The client's request timeout.
pub const TIMEOUT_MS: u64 = 400;
/// The value size, large enough to fill memtables.
const VALUE_BYTES: usize = 300;
/// The longest pause between two operations.
const PAUSE_MS: u64 = 30;

enum PendingOp {
    Get,
    Put(u64),
}

/// A client with at most one operation in flight.
pub struct Client {
    number: usize,
    rng: SimRng,
    seq: u64,
    pending: Option<PendingOp>,
    /// The time of the next operation. While a request is in flight, this is when the client gives up on it.
    at: u64,
    /// The numbers of the last acknowledged write and the last issued write.
    acked: u64,
    written: u64,
    context: Option<String>,
    /// Whether the final read has been issued, and whether it has succeeded.
    last: bool,
    done: bool,
    pub succeeded: usize,
    pub unknown: usize,
}

impl Client {
    pub fn new(number: usize, rng: SimRng) -> Client {
        Client {
            number,
            rng,
            seq: 0,
            pending: None,
            at: 0,
            acked: 0,
            written: 0,
            context: None,
            last: false,
            done: false,
            succeeded: 0,
            unknown: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.done
    }

    /// When to poll the client next, or `None` if it has finished.
    pub fn due(&self) -> Option<u64> {
        (!self.done).then_some(self.at)
    }

    /// Returns the next request, if one is due. With `last`, issues only the final read.
    pub fn poll(&mut self, now: u64, last: bool) -> Option<(OpId, ClientRequest)> {
        if self.done || now < self.at {
            return None;
        }
        if self.pending.take().is_some() {
            self.unknown += 1;
        }
        self.last = last;
        self.at = now + TIMEOUT_MS + 10;
        self.seq += 1;
        let request = if last || self.rng.chance(500_000) { self.get() } else { self.put(now) };
        Some((OpId { generation: 0, seq: self.seq }, request))
    }

    fn get(&mut self) -> ClientRequest {
        self.pending = Some(PendingOp::Get);
        let level = self.last.then_some(Level::All);
        ClientRequest::Get(GetRequest { keyspace: keyspace(), key: self.key(), level })
    }

    fn put(&mut self, now: u64) -> ClientRequest {
        self.written += 1;
        self.pending = Some(PendingOp::Put(self.written));
        let mut value = vec![self.number as u8; VALUE_BYTES];
        value[..8].copy_from_slice(&self.written.to_le_bytes());
        ClientRequest::Put(Box::new(PutRequest {
            keyspace: keyspace(),
            key: self.key(),
            rid: RequestId { writer: self.number as u128, seq: self.written },
            issued: Hlc::from_ms(now_at(now).wall_ms),
            expires: None,
            body: VersionBody::Value(value.into()),
            context: self.context.clone().map_or(ContextArg::Blind, ContextArg::Token),
            level: None,
            retry: false,
        }))
    }

    fn key(&self) -> Key {
        Key::new(Bytes::from(format!("key {}", self.number))).unwrap()
    }

    /// Handles a reply, ignoring those to earlier requests.
    pub fn on_reply(&mut self, now: u64, op: OpId, body: Body) {
        if op.seq != self.seq {
            return;
        }
        let Some(pending) = self.pending.take() else { return };
        self.at = now + self.rng.between(1, PAUSE_MS);
        match (pending, body) {
            (PendingOp::Get, Body::ClientReply(ClientReply { outcome: Outcome::Get(reply), .. })) => {
                self.check_read(&reply);
                self.context = Some(reply.context);
                self.succeeded += 1;
                self.done = self.last;
            }
            (PendingOp::Put(number), Body::ClientReply(ClientReply { outcome: Outcome::Put(reply), .. })) => {
                self.acked = number;
                self.context = Some(reply.context);
                self.succeeded += 1;
            }
            (_, Body::ClientReply(ClientReply { outcome: Outcome::Failed(Failure::Unknown { .. }), .. }))
            | (_, Body::Refused(Refusal::Crashed)) => self.unknown += 1,
            (_, Body::ClientReply(ClientReply { outcome: Outcome::Failed(_), .. }) | Body::Refused(_)) => {}
            (_, other) => panic!("unexpected reply: {other:?}"),
        }
    }

    /// Checks that a read returns the last acknowledged write or a later one.
    fn check_read(&self, reply: &GetReply) {
        let number = |value: &Bytes| u64::from_le_bytes(*value.first_chunk().unwrap());
        let shown: Vec<u64> = reply.versions.iter().map(|version| number(&version.value)).collect();
        let fine = self.acked == 0 || shown.iter().any(|number| *number >= self.acked);
        assert!(fine, "client {} read {shown:?} after write {} was acknowledged", self.number, self.acked);
        assert!(
            shown.iter().all(|number| *number <= self.written),
            "read {shown:?} after only {} writes",
            self.written
        );
    }
}

fn keyspace() -> KeyspaceName {
    KeyspaceName::new("default").unwrap()
}
