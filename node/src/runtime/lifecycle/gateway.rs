//! Starts and stops the gateway, which serves Redis clients and the HTTP API, and connects it to the
//! switchboard as one client session.
//!
//! The gateway runs on the network thread, next to the coordinator unless there are several request threads.

use super::spawn::random_u64;
use crate::api;
use crate::config::{ApiConfig, Config};
use crate::http::{Handover, View};
use crate::runtime::actors::threads::Arbiters;
use crate::runtime::status::view::NodeView;
use anser_gateway::auth::Secrets;
use anser_gateway::store::{self, Mailbox, Store};
use anser_proto::{Address, Envelope, Role, Tick, Version};
use anser_quic::{InboundSink, LOCAL_SESSION, Source};
use anyhow::{Context, Result};
use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The file descriptors that connections must leave for the store, HTTP and certificate files.
const DESCRIPTORS_RESERVED: u64 = 512;
/// The connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// The time for running commands to finish at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(2200);

/// A gateway whose files are loaded and whose ports are open.
pub(super) struct Bound {
    config: anser_gateway::config::Config,
    secrets: Secrets,
    redis: Option<TcpListener>,
    api: Option<(api::Source, ApiConfig)>,
    /// Receives the API's connections from the console's listener, if they share an address.
    pub(super) handovers: Option<mpsc::Sender<Handover>>,
    mailbox: Arc<Mailbox>,
}

/// A serving gateway.
pub(super) struct Gateway {
    stopping: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

impl Bound {
    /// Does everything that can fail. `None` if the gateway is off.
    pub(super) fn open(config: &Config, cluster: &str) -> Result<Option<Bound>> {
        // The series exist on every node, so that dashboards show 0 instead of nothing.
        anser_gateway::metrics::Metrics::register();
        api::Meter::register();
        let mut api = config.api.clone();
        let Some(mut config) = config.gateway.clone() else { return Ok(None) };
        let secrets = Secrets::load(&config, cluster)?;
        let redis = match config.redis_address.map(|address| bind("redis", address)).transpose() {
            Err(error) if config.is_development => {
                tracing::warn!("{error:#}; continuing without the Redis gateway");
                config.redis_address = None;
                None
            }
            listener => listener?,
        };
        let redis_limit = redis.as_ref().map(|_| &mut config.connections_max);
        let api_limit = api.as_mut().map(|api| &mut api.connections_max);
        share_descriptors(redis_limit.into_iter().chain(api_limit).collect());
        let (sender, receiver) = mpsc::channel(BACKLOG as usize);
        let handovers = api.as_ref().is_some_and(|api| api.shares_console).then_some(sender);
        let api = match api {
            Some(api) if api.shares_console => Some((api::Source::Console(receiver), api)),
            Some(api) => Some((api::Source::Listener(bind("api", api.address)?), api)),
            None => None,
        };
        Ok(Some(Bound { config, secrets, redis, api, handovers, mailbox: Arc::default() }))
    }

    /// The destination of the gateway's replies and ring records.
    pub(super) fn mailbox(&self) -> Arc<Mailbox> {
        Arc::clone(&self.mailbox)
    }

    /// Starts to accept connections. The actors must be running.
    pub(super) async fn serve(self, view: Arc<NodeView>, arbiters: &Arbiters) -> Result<Gateway> {
        let Bound { config, secrets, redis, api, mailbox, .. } = self;
        let tls = config.tls.is_some();
        let login = config.requires_login();
        if let Some(address) = config.redis_address {
            tracing::info!(%address, tls, login, "Redis gateway started");
        }
        if let Some(address) = config.api_address {
            tracing::info!(%address, tls, login, "HTTP API started");
        }
        let start = async move {
            let writer = u128::from(random_u64()) << 64 | u128::from(random_u64());
            let store = Store::start(config, secrets, Box::new(Session(view)), mailbox, writer);
            let stopping = CancellationToken::new();
            let mut tasks = Vec::new();
            if let Some(listener) = redis {
                let stopped = stopping.clone().cancelled_owned();
                tasks.push(tokio::task::spawn_local(anser_gateway::serve(listener, store.clone(), stopped)));
            }
            if let Some((source, config)) = api {
                tasks.push(tokio::task::spawn_local(api::serve(source, config, store, stopping.clone())));
            }
            Gateway { stopping, tasks }
        };
        arbiters.on_network(start).await
    }
}

impl Gateway {
    /// Stops reading commands, and waits for the running ones.
    pub(super) async fn stop(self) {
        self.stopping.cancel();
        if tokio::time::timeout(STOP_TIMEOUT, join_all(self.tasks)).await.is_err() {
            tracing::warn!("shutting down with unanswered Redis commands or HTTP requests");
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

    fn cluster_version(&self) -> Version {
        self.0.switchboard.peers().cluster().protocol_version()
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

/// Opens the port with this key in `[listen]`.
fn bind(key: &str, address: SocketAddr) -> Result<TcpListener> {
    listen(address)
        .with_context(|| format!("cannot listen on {address}/tcp ([listen] {key}); is the port in use?"))
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Lowers the listeners' limits on connections in proportion, until all of them fit.
fn share_descriptors(limits: Vec<&mut usize>) {
    let wanted: u128 = limits.iter().map(|limit| **limit as u128).sum();
    let allowed = reserve_descriptors(usize::try_from(wanted).unwrap_or(usize::MAX)) as u128;
    for limit in limits {
        *limit = ((*limit as u128 * allowed / wanted) as usize).max(1);
    }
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
            "the limit of {limit} open files allows only {allowed} client connections; raise it to {needed} \
             (`ulimit -n`, or LimitNOFILE in systemd), or lower max_connections in [redis] or [api]"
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
