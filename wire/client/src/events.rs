//! The stream of a client's connection and failover events.
//!
//! Invariant: a slow reader never delays the client. It loses the oldest events, and learns their number.

use futures_util::stream::{self, Stream, StreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::broadcast::{self, error::RecvError};

/// The most unread events of a stream. A power of two, since the channel rounds up to one.
const UNREAD_EVENTS_MAX: usize = 256;

/// A change of a client's connections, or of the data centre that serves it. It displays as a log line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientEvent {
    /// The client has connected to a node.
    Connected {
        /// The member's name.
        node: String,
        /// The address that the client dialled.
        address: SocketAddr,
    },
    /// The client has lost its connection to a node.
    Disconnected {
        /// The member's name.
        node: String,
        /// The address that the client dialled.
        address: SocketAddr,
        /// The cause. Its wording may change in any release.
        reason: String,
    },
    /// The client has adopted changed certificate files.
    CredentialsReloaded,
    /// Requests at local levels now go to another data centre.
    FailedOver {
        /// The data centre that has failed.
        from: String,
        /// The data centre that serves now.
        to: String,
    },
    /// The client has begun to return, and waits until its own data centre has its writes.
    Returning {
        /// The data centre that still serves.
        from: String,
        /// The client's own data centre.
        to: String,
    },
    /// The client's own data centre serves it again.
    Returned {
        /// The data centre that served until now.
        from: String,
        /// The client's own data centre.
        to: String,
    },
    /// This stream was read too slowly, and has lost its oldest events.
    Lagged {
        /// The number of lost events.
        missed: u64,
    },
    /// The cluster has no member in the client's own data centre, so every request goes to another one. The
    /// name in `local_dc` is misspelt, or that data centre was removed.
    UnknownDataCentre {
        /// The client's own data centre.
        name: String,
        /// The data centres that the cluster has.
        known: Vec<String>,
    },
}

impl ClientEvent {
    /// The variant's name in snake case, such as `failed_over`, for structured logs and labels.
    pub fn name(&self) -> &'static str {
        match self {
            ClientEvent::Connected { .. } => "connected",
            ClientEvent::Disconnected { .. } => "disconnected",
            ClientEvent::CredentialsReloaded => "credentials_reloaded",
            ClientEvent::FailedOver { .. } => "failed_over",
            ClientEvent::Returning { .. } => "returning",
            ClientEvent::Returned { .. } => "returned",
            ClientEvent::Lagged { .. } => "lagged",
            ClientEvent::UnknownDataCentre { .. } => "unknown_data_centre",
        }
    }
}

impl fmt::Display for ClientEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientEvent::Connected { node, address } => write!(f, "connected to node {node} at {address}"),
            ClientEvent::Disconnected { node, address, reason } => {
                write!(f, "disconnected from node {node} at {address}: {reason}")
            }
            ClientEvent::CredentialsReloaded => f.write_str("reloaded the credentials"),
            ClientEvent::FailedOver { from, to } => write!(f, "failed over from data centre {from} to {to}"),
            ClientEvent::Returning { from, to } => write!(f, "returning from data centre {from} to {to}"),
            ClientEvent::Returned { from, to } => write!(f, "returned from data centre {from} to {to}"),
            ClientEvent::Lagged { missed } => write!(f, "missed {missed} events; read the stream more often"),
            ClientEvent::UnknownDataCentre { name, known } => write!(
                f,
                "the cluster has no data centre {name}, so other data centres serve this client; the name is \
                 misspelt, or its nodes were removed; set local_dc to one of: {}",
                known.join(", ")
            ),
        }
    }
}

/// A [`Stream`] of a client's events, in order. Created by [`Client::events`](crate::Client::events).
///
/// It keeps the newest 256 unread events, and reports older ones as [`ClientEvent::Lagged`]. It ends after
/// the last clone of the client and its handles is dropped.
#[must_use = "events are lost unless the stream is read"]
pub struct ClientEvents(Pin<Box<dyn Stream<Item = ClientEvent> + Send + Sync>>);

impl ClientEvents {
    /// Waits for the next event; `None` once the client is gone. Cancelling the call loses no event.
    pub async fn recv(&mut self) -> Option<ClientEvent> {
        self.0.next().await
    }

    /// Like [`recv`](Self::recv), but blocks the thread.
    ///
    /// # Panics
    /// If called from asynchronous code.
    #[cfg(feature = "blocking")]
    pub fn wait(&mut self) -> Option<ClientEvent> {
        // The stream outlives the client's runtime. This one has no I/O driver, so building it cannot fail.
        let runtime = tokio::runtime::Builder::new_current_thread().build().ok()?;
        runtime.block_on(self.recv())
    }
}

impl Stream for ClientEvents {
    type Item = ClientEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ClientEvent>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for ClientEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientEvents").finish_non_exhaustive()
    }
}

/// Passes events to all streams of one client.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventSender(Arc<Mutex<ReportedState>>);

/// The state that the events have described. It shares a lock with the channel, so that a new stream learns
/// of each change exactly once.
#[derive(Debug)]
struct ReportedState {
    channel: broadcast::Sender<ClientEvent>,
    /// By the member's name, which outlasts a change of its address.
    connected: BTreeMap<String, ConnectedNode>,
    /// The data centres to which the client has failed over, and which it has not left since.
    serving: BTreeSet<String>,
    /// The warning about the client's own data centre, while the cluster has no member there.
    unknown_home: Option<ClientEvent>,
}

#[derive(Debug)]
struct ConnectedNode {
    address: SocketAddr,
    connections: usize,
}

impl Default for ReportedState {
    fn default() -> ReportedState {
        ReportedState {
            channel: broadcast::Sender::new(UNREAD_EVENTS_MAX),
            connected: BTreeMap::new(),
            serving: BTreeSet::new(),
            unknown_home: None,
        }
    }
}

impl ReportedState {
    fn send(&self, event: ClientEvent) {
        #[cfg(feature = "metrics")]
        crate::meter::count_event(event.name());
        // An error means that there is no stream.
        let _ = self.channel.send(event);
    }

    /// The events that lead from a new client to this state.
    fn summary(&self, home: Option<&str>) -> Vec<ClientEvent> {
        let mut events = Vec::new();
        for (node, connected) in &self.connected {
            events.push(ClientEvent::Connected { node: node.clone(), address: connected.address });
        }
        events.extend(self.unknown_home.clone());
        let Some(home) = home else { return events };
        for site in self.serving.iter().filter(|site| site.as_str() != home) {
            events.push(ClientEvent::FailedOver { from: home.to_owned(), to: site.clone() });
        }
        events
    }
}

impl EventSender {
    /// Never waits for a reader.
    pub fn emit(&self, event: ClientEvent) {
        let mut state = self.state();
        if let ClientEvent::FailedOver { from, .. } | ClientEvent::Returned { from, .. } = &event {
            state.serving.remove(from);
        }
        if let ClientEvent::FailedOver { to, .. } = &event {
            state.serving.insert(to.clone());
        }
        state.send(event);
    }

    /// Compares the client's own data centre with those of the members. Only its disappearance is an event.
    pub fn check_home(&self, home: &str, known: &BTreeSet<&str>) {
        let mut state = self.state();
        if known.contains(home) {
            state.unknown_home = None;
            return;
        }
        let known = known.iter().map(|name| (*name).to_owned()).collect();
        let event = ClientEvent::UnknownDataCentre { name: home.to_owned(), known };
        if state.unknown_home.replace(event.clone()).is_none() {
            #[cfg(feature = "tracing")]
            tracing::warn!("{event}");
            state.send(event);
        }
    }

    /// Counts a new connection. Only a node's first one is an event, so a replacement causes none.
    pub fn on_opened(&self, node: String, address: SocketAddr) {
        let mut state = self.state();
        let connections = state.connected.get(&node).map_or(0, |connected| connected.connections) + 1;
        state.connected.insert(node.clone(), ConnectedNode { address, connections });
        if connections == 1 {
            state.send(ClientEvent::Connected { node, address });
        }
    }

    /// Counts a closed connection. Only a node's last one is an event.
    pub fn on_closed(&self, node: String, reason: String) {
        let mut state = self.state();
        let Some(connected) = state.connected.get_mut(&node) else { return };
        connected.connections -= 1;
        if connected.connections == 0 {
            let address = connected.address;
            state.connected.remove(&node);
            state.send(ClientEvent::Disconnected { node, address, reason });
        }
    }

    fn state(&self) -> MutexGuard<'_, ReportedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A stream of the current state, and then of its changes. `home` is the client's data centre.
    pub fn subscribe(&self, home: Option<&str>) -> ClientEvents {
        let state = self.state();
        let changes = stream::unfold(state.channel.subscribe(), |mut receiver| async move {
            let event = match receiver.recv().await {
                Ok(event) => event,
                Err(RecvError::Lagged(missed)) => ClientEvent::Lagged { missed },
                Err(RecvError::Closed) => return None,
            };
            Some((event, receiver))
        });
        ClientEvents(Box::pin(stream::iter(state.summary(home)).chain(changes).fuse()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const HOME: Option<&str> = Some("home");

    fn failover(number: usize) -> ClientEvent {
        ClientEvent::FailedOver { from: "home".to_owned(), to: format!("dc{number}") }
    }

    #[tokio::test]
    async fn slow_stream_loses_its_oldest_events_and_affects_no_other() {
        let sender = EventSender::default();
        let mut slow = sender.subscribe(HOME);
        let mut prompt = sender.subscribe(HOME);
        let count = UNREAD_EVENTS_MAX + 3;
        for number in 0..count {
            sender.emit(failover(number));
            assert_eq!(prompt.recv().await, Some(failover(number)));
        }
        drop(sender);
        assert_eq!(slow.recv().await, Some(ClientEvent::Lagged { missed: 3 }));
        assert_eq!(slow.collect::<Vec<_>>().await, (3..count).map(failover).collect::<Vec<_>>());
    }

    fn unread(events: &mut ClientEvents) -> Vec<ClientEvent> {
        std::iter::from_fn(|| events.recv().now_or_never().flatten()).collect()
    }

    #[test]
    fn new_stream_starts_with_a_failover_only_while_the_client_is_away() {
        let sender = EventSender::default();
        for (event, expected) in [
            (failover(1), vec![failover(1)]),
            (ClientEvent::FailedOver { from: "dc1".into(), to: "dc2".into() }, vec![failover(2)]),
            (ClientEvent::Returning { from: "dc2".into(), to: "home".into() }, vec![failover(2)]),
            (ClientEvent::Returned { from: "dc2".into(), to: "home".into() }, vec![]),
            (failover(1), vec![failover(1)]),
            (ClientEvent::FailedOver { from: "dc1".into(), to: "home".into() }, vec![]),
        ] {
            sender.emit(event);
            assert_eq!(unread(&mut sender.subscribe(HOME)), expected);
        }
    }

    #[test]
    fn unknown_data_centre_is_reported_once_and_to_new_streams_while_it_lasts() {
        let warning = [ClientEvent::UnknownDataCentre { name: "home".into(), known: vec!["dc1".into()] }];
        let sender = EventSender::default();
        let mut events = sender.subscribe(HOME);
        sender.check_home("home", &["dc1"].into());
        sender.check_home("home", &["dc1"].into());
        assert_eq!(unread(&mut events), warning);
        assert_eq!(unread(&mut sender.subscribe(HOME)), warning);

        sender.check_home("home", &["dc1", "home"].into());
        assert!(unread(&mut events).is_empty());
        assert!(unread(&mut sender.subscribe(HOME)).is_empty());
    }

    #[test]
    fn moved_node_stays_connected_when_its_old_connection_times_out() {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let connected = |port| ClientEvent::Connected { node: "n1".into(), address: address(port) };
        let sender = EventSender::default();
        sender.on_opened("n1".into(), address(1));
        let mut events = sender.subscribe(HOME);
        sender.on_opened("n1".into(), address(2));
        sender.on_closed("n1".into(), "timed out".into());
        assert_eq!(unread(&mut events), [connected(1)]);
        assert_eq!(unread(&mut sender.subscribe(HOME)), [connected(2)]);
        sender.on_closed("n1".into(), "timed out".into());
        assert!(matches!(unread(&mut events).as_slice(), [ClientEvent::Disconnected { .. }]));
        assert!(unread(&mut sender.subscribe(HOME)).is_empty());
    }

    #[tokio::test]
    async fn stream_survives_a_cancellation_and_stays_ended() {
        let sender = EventSender::default();
        let mut events = sender.subscribe(HOME);
        assert_eq!(events.recv().now_or_never(), None);
        sender.emit(failover(2));
        drop(sender);
        assert_eq!(events.recv().await.unwrap().to_string(), "failed over from data centre home to dc2");
        assert_eq!(events.recv().await, None);
        assert_eq!(events.recv().await, None);
    }

    #[test]
    #[cfg(feature = "blocking")]
    fn thread_without_a_runtime_waits_for_events() {
        let sender = EventSender::default();
        let mut events = sender.subscribe(HOME);
        let reader = std::thread::spawn(move || [events.wait(), events.wait()]);
        sender.emit(failover(1));
        drop(sender);
        assert_eq!(reader.join().unwrap(), [Some(failover(1)), None]);
    }
}
