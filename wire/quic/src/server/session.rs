//! Serves a session: the connection of a client, an operator, or a command with this node's own key. Requests
//! are delivered with the session's address as their sender, and replies are routed back by that address.
//!
//! Invariant: every request is authorized. In-flight requests and unsent replies are bounded in count and
//! bytes; further requests are refused as busy, and so are requests that have waited too long to be read.
//! Deliberately absent: interpreting requests, except an operator's request for a sample.

use crate::connection::dial::Streams;
use crate::connection::handshake::{self, failure_reason};
use crate::rejection::{CLOSE_REPLACED, Rejection};
use crate::server::attribution;
use crate::server::authorization::Remote;
use crate::server::inbound_sink::InboundOrigin;
use crate::server::old_clients;
use crate::server::route::refusal;
use crate::server::sampler::RequestSampler;
use crate::server::shared::NetworkState;
use crate::server::shared::sessions::ClientSession;
use crate::server::stats::{Direction, Traffic};
use crate::stream::content::FrameBytes;
use crate::stream::queue::weight;
use crate::stream::reader;
use crate::stream::writer::Handler;
use crate::tls::client_certificates::CertificateUse;
use crate::tls::identity::Kind;
use crate::tls::verify::certificate_info_of;
use anser_model::RingVersion;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::drivers::overload::early_refusal;
use anser_proto::frame::{self, FrameError};
use anser_proto::hello::Purpose;
use anser_proto::{Address, Body, Envelope, Refusal, Role, Tick};
use quinn::{Connection, RecvStream};
use std::sync::Arc;

/// Opens a session after the client's hello was accepted: sends this node's hello and starts the session's
/// tasks.
pub(crate) async fn open(
    shared: &Arc<NetworkState>,
    connection: &Connection,
    mut streams: Streams,
    remote: Remote,
) -> Result<(), &'static str> {
    let Some(session) = shared.sessions.open(connection.clone(), &shared.limits) else {
        handshake::refuse(connection, Rejection::TooManySessions);
        return Err(Rejection::TooManySessions.words());
    };
    if handshake::send_hello(&mut streams.send, &shared.hello(Purpose::Session)).await.is_err() {
        shared.sessions.remove(session.number);
        return Err(failure_reason(connection));
    }
    shared.inbound.session_opened(session.number, &remote.identity);
    let worker = shared.main.delay.current_worker();
    let handler: Arc<dyn Handler> = Arc::new(SessionHandler {
        shared: Arc::clone(shared),
        session: Arc::clone(&session),
        remote,
        worker,
        sampler: shared.inbound.sampler(),
    });
    let [lane, large] = session.outbox.writers(&handler);
    shared.writers.spawn(lane.run_lane(streams.send));
    shared.writers.spawn(large.run_streams(connection.clone()));
    tokio::spawn(read(Arc::clone(shared), session, connection.clone(), streams.recv, handler));
    Ok(())
}

/// Reads requests until the connection closes or the session is retired, then removes the session.
async fn read(
    shared: Arc<NetworkState>,
    session: Arc<ClientSession>,
    connection: Connection,
    stream: RecvStream,
    handler: Arc<dyn Handler>,
) {
    let _in_use = track_certificate(&shared, &connection);
    let lane = tokio::spawn(reader::read_lane(stream, connection.clone(), Arc::clone(&handler)));
    tokio::select! {
        () = reader::read_large(&connection, handler, &shared.session_budget) => {}
        () = session.retired() => connection.close(CLOSE_REPLACED, b"the node renewed its certificate; reconnect"),
    }
    lane.abort();
    session.outbox.writer_state.stop();
    session.outbox.wake_all();
    shared.sessions.remove(session.number);
    shared.inbound.session_closed(session.number);
}

fn track_certificate(shared: &NetworkState, connection: &Connection) -> Option<CertificateUse> {
    let clients = shared.inbound.client_certificates()?;
    let info = certificate_info_of(connection).ok()?;
    (info.identity.kind != Kind::Node)
        .then(|| clients.track(&info.identity.name, info.valid_from_s..info.expires_at_s))
}

/// The handler of a session's connection.
struct SessionHandler {
    shared: Arc<NetworkState>,
    session: Arc<ClientSession>,
    remote: Remote,
    /// The worker that serves the connection, if any.
    worker: Option<usize>,
    sampler: Option<Arc<RequestSampler>>,
}

impl SessionHandler {
    /// Applies authorization and admission control. Returns whether to deliver the message; otherwise refuses
    /// or drops it.
    fn admit(&self, envelope: &Envelope, now: Tick) -> bool {
        let why = if let Err(refusal) = self.remote.authorize(&self.shared, envelope) {
            refusal
        } else if self.session.is_backlogged(&self.shared.limits) {
            Refusal::Busy
        } else if envelope.body.is_wait() {
            // The coordinator bounds the waits, which must not take the capacity for other requests.
            return true;
        } else {
            let mut in_flight = self.session.lock();
            let limits = &self.shared.limits;
            if in_flight.admit(envelope.op, weight(envelope), envelope.deadline, now, limits) {
                return true;
            }
            Refusal::Busy
        };
        match refusal(envelope, why) {
            Some(refusal) => self.refuse(refusal, now),
            None => self.shared.stats.count_dropped(1),
        }
        false
    }

    /// Bypasses `ClientSession::send_reply`, because an earlier request with the same ID may still be in
    /// flight.
    fn refuse(&self, refusal: Envelope, now: Tick) {
        self.shared.stats.count_refused(1);
        match self.session.outbox.lane.push(refusal, now) {
            Ok(()) => self.session.outbox.lane.wake(),
            Err(_) => self.shared.stats.count_dropped(1),
        }
    }

    /// Removes the requests for samples from a batch, and answers each in a task of its own.
    #[cold]
    fn start_samples(&self, sampler: &Arc<RequestSampler>, batch: &mut Vec<Envelope>) {
        batch.retain(|request| {
            let Body::Admin(AdminRequest::SampleRequests { duration_ms }) = request.body else { return true };
            let mut reply = request.refusal(Refusal::Busy);
            let sampler = Arc::clone(sampler);
            let shared = Arc::clone(&self.shared);
            let connection = self.session.connection.clone();
            let operator = self.remote.identity.name.clone();
            tokio::spawn(async move {
                let sample = tokio::select! {
                    sample = sampler.sample(&operator, duration_ms) => sample,
                    _ = connection.closed() => return,
                };
                if let Some(sample) = sample {
                    reply.body = Body::AdminReply(AdminReply::RequestSample(Box::new(sample)));
                }
                shared.sessions.send_reply(reply, shared.now(), &shared.stats);
            });
            false
        });
    }

    fn address(&self) -> Address {
        Address { node: self.shared.me, role: Role::Session, slot: self.session.number }
    }
}

impl Handler for SessionHandler {
    fn yields_budget(&self) -> bool {
        true
    }

    fn outbound_bytes_max(&self) -> usize {
        old_clients::reply_bytes_max(self.session.version)
    }

    fn now(&self) -> Tick {
        self.shared.now()
    }

    fn shed(&self, start: &[u8], now: Tick) -> bool {
        let Some(delay) = self.shared.main.delay.current(self.worker) else {
            return false;
        };
        // Requests to other actors are few, and let operators and clients observe the overload.
        let Some(header) = frame::peek(start).filter(|header| header.to == Role::Coordinator) else {
            return false;
        };
        if fastrand::f64() >= early_refusal::probability(delay, header.left_us) {
            return false;
        }
        let refusal = Envelope {
            from: Address { node: self.shared.me, role: header.to, slot: 0 },
            to: self.address(),
            op: header.op,
            ring_version: RingVersion::default(),
            deadline: now.plus_us(header.left_us),
            body: Body::Refused(Refusal::Busy),
        };
        self.shared.stats.count_shed();
        self.refuse(refusal, now);
        true
    }

    fn decode(&self, content: FrameBytes<'_>, now: Tick) -> Result<Envelope, FrameError> {
        let me = self.shared.me;
        let envelope = content.decode(me, me, now)?;
        Ok(Envelope { from: self.address(), to: Address { slot: 0, ..envelope.to }, ..envelope })
    }

    fn deliver(&self, mut batch: Vec<Envelope>, bytes: usize) {
        self.shared.stats.count(Traffic::Session, Direction::Received, batch.len(), bytes);
        let now = self.shared.now();
        batch.retain(|envelope| self.admit(envelope, now));
        let mut asks_for_sample = false;
        for envelope in &mut batch {
            asks_for_sample |= matches!(envelope.body, Body::Admin(AdminRequest::SampleRequests { .. }));
            attribution::attribute(&self.shared, &self.remote, &mut envelope.body);
        }
        if let Some(sampler) = &self.sampler {
            sampler.on_requests(&self.remote.identity.name, &batch);
            if asks_for_sample {
                self.start_samples(sampler, &mut batch);
            }
        }
        if !batch.is_empty() {
            self.shared.inbound.deliver(InboundOrigin::Session(self.session.number), batch);
        }
    }

    fn large(&self, envelope: Envelope) {
        match self.session.outbox.large.push(envelope, self.now()) {
            Ok(()) => self.session.outbox.large.wake(),
            Err(_) => self.shared.stats.count_dropped(1),
        }
    }

    fn unsent(&self, batch: Vec<Envelope>, _why: Refusal) {
        self.shared.stats.count_dropped(batch.len());
    }

    fn wrote(&self, messages: usize, bytes: usize) {
        self.shared.stats.count(Traffic::Session, Direction::Sent, messages, bytes);
    }
}
