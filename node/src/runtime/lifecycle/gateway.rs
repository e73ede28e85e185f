//! Starts and stops the Redis gateway, and connects it to the switchboard as one client session.
//!
//! The gateway runs on the network thread, next to the coordinator unless there are several request threads.

use super::spawn::random_u64;
use crate::config::Config;
use crate::http::View;
use crate::runtime::actors::threads::Arbiters;
use crate::runtime::status::view::NodeView;
use anser_gateway::auth::Secrets;
use anser_gateway::store::{self, Mailbox, Store};
use anser_proto::{Address, Envelope, Role, Tick};
use anser_quic::{InboundSink, LOCAL_SESSION, Source};
use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The file descriptors that connections must leave for the store, HTTP and certificate files.
const DESCRIPTORS_RESERVED: u64 = 512;
/// The connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// The time for running commands to finish at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(2200);

/// A gateway whose files are loaded and whose port is open.
pub(super) struct Bound {
    config: anser_gateway::config::Config,
    secrets: Secrets,
    listener: TcpListener,
    mailbox: Arc<Mailbox>,
}

/// A serving gateway.
pub(super) struct Gateway {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Bound {
    /// Does everything that can fail. `None` if the gateway is off.
    pub(super) fn open(config: &Config, cluster: &str) -> Result<Option<Bound>> {
        // The series exist on every node, so that dashboards show 0 instead of nothing.
        anser_gateway::metrics::Metrics::register();
        let Some(mut config) = config.redis.clone() else { return Ok(None) };
        let secrets = Secrets::load(&config, cluster)?;
        let failure = format!("cannot listen on {}/tcp ([listen] redis)", config.address);
        let listener = match listen(config.address) {
            Err(error) if config.is_development => {
                tracing::warn!("{failure}: {error}; continuing without the Redis gateway");
                return Ok(None);
            }
            listener => listener.with_context(|| format!("{failure}; is the port in use?"))?,
        };
        config.connections_max = reserve_descriptors(config.connections_max);
        Ok(Some(Bound { config, secrets, listener, mailbox: Arc::default() }))
    }

    /// The destination of the gateway's replies and ring records.
    pub(super) fn mailbox(&self) -> Arc<Mailbox> {
        Arc::clone(&self.mailbox)
    }

    /// Starts to accept connections. The actors must be running.
    pub(super) async fn serve(self, view: Arc<NodeView>, arbiters: &Arbiters) -> Result<Gateway> {
        let Bound { config, secrets, listener, mailbox } = self;
        let tls = config.tls.is_some();
        let login = config.requires_login();
        tracing::info!(address = %config.address, tls, login, "Redis gateway started");
        let (stop, stopped) = oneshot::channel();
        let start = async move {
            let writer = u128::from(random_u64()) << 64 | u128::from(random_u64());
            let store = Store::start(config, secrets, Box::new(Session(view)), mailbox, writer);
            let stopped = async move { stopped.await.unwrap_or_default() };
            let task = tokio::task::spawn_local(anser_gateway::serve(listener, store, stopped));
            Gateway { stop, task }
        };
        arbiters.on_network(start).await
    }
}

impl Gateway {
    /// Stops reading commands, and waits for the running ones.
    pub(super) async fn stop(self) {
        drop(self.stop);
        if tokio::time::timeout(STOP_TIMEOUT, self.task).await.is_err() {
            tracing::warn!("shutting down with unanswered Redis commands");
        }
    }
}

/// The node, as the gateway sees it.
struct Session(Arc<NodeView>);

impl store::Node for Session {
    fn address(&self) -> Address {
        Address { node: self.0.me, role: Role::Session, slot: LOCAL_SESSION }
    }

    fn deliver(&self, batch: Vec<Envelope>) {
        self.0.switchboard.deliver(Source::Session(LOCAL_SESSION), batch);
    }

    fn is_serving(&self) -> bool {
        self.0.serves().is_ok()
    }

    fn tick(&self) -> Tick {
        self.0.switchboard.clock().tick()
    }

    fn wall_ms(&self) -> u64 {
        self.0.switchboard.clock().wall_ms()
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Raises the limit on open files for `wanted` connections, and returns the number that fit. The store stops
/// if it cannot open a file, so connections must never use the last descriptors.
fn reserve_descriptors(wanted: usize) -> usize {
    let needed = (wanted as u64).saturating_add(DESCRIPTORS_RESERVED);
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let raised = needed.min(maximum.unwrap_or(u64::MAX));
    let is_raised =
        raised > current && setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).is_ok();
    let limit = if is_raised { raised } else { current };
    let allowed = connections_within(limit).min(wanted);
    if allowed < wanted {
        tracing::warn!(
            "the limit of {limit} open files allows only {allowed} Redis connections; raise it to {needed} \
             (`ulimit -n`, or LimitNOFILE in systemd), or lower [redis] max_connections"
        );
    }
    allowed
}

fn connections_within(descriptors: u64) -> usize {
    let connections = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 8);
    usize::try_from(connections).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_the_store() {
        assert_eq!([256, 1024, 65_536].map(connections_within), [32, 512, 65_024]);
    }
}
