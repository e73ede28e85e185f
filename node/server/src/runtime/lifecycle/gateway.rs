//! Starts and stops the gateway, which serves Redis clients and the HTTP API, and connects it to the
//! switchboard as one client session per request thread.
//!
//! The gateway runs on every request thread, and the first of them accepts the connections.
//!
//! It starts before the store is open, and tells Redis clients `LOADING` until the node serves. The API's own
//! port refuses connections until the actors have started.

use super::open_files::share_descriptors;
use super::spawn::random_u64;
use crate::config::{ApiConfig, NodeConfig};
use crate::http::{SharedApi, StatusSource};
use crate::runtime::actors::threads::run_on;
use crate::runtime::status::view::NodeView;
use crate::runtime::switchboard::Switchboard;
use anser_coordinator::CoordinatorPool;
use anser_gateway::auth::Secrets;
use anser_gateway::http::{self as api, Handover, SharedHttp};
use anser_gateway::redis::{self, SharedRedis};
use anser_gateway::stalls::{ListenQueue, StallDetector};
use anser_gateway::store::{self, Mailboxes, NodeHealth, SharedStore, Store};
use anser_gateway::tls::AdoptedTls;
use anser_host::runtime::Arbiter;
use anser_model::NodeId;
use anser_proto::{Address, Envelope, Refusal, Role, Tick, Version};
use anser_quic::{GATEWAY_THREADS_MAX, InboundOrigin, InboundSink, session_of_thread};
use anyhow::{Context, Result};
use futures_util::future::join_all;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_local};
use tokio_util::sync::CancellationToken;

/// The connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// The time for running commands to finish at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(2200);

const _: () = assert!(CoordinatorPool::SIZE_MAX <= GATEWAY_THREADS_MAX);

/// A gateway whose files are loaded and whose ports are open.
pub(super) struct BoundGateway {
    config: anser_gateway::config::Config,
    secrets: Secrets,
    redis: Option<TcpListener>,
    api: Option<(ApiPort, ApiConfig)>,
    /// Receives the API's connections from the console's listener, if they share an address.
    handovers: Option<mpsc::Sender<Handover>>,
    mailboxes: Arc<Mailboxes>,
}

/// Where the HTTP API will get its connections.
enum ApiPort {
    /// Its own port, which is bound but does not listen yet.
    Reserved(Socket, SocketAddr),
    Console(mpsc::Receiver<Handover>),
}

/// A gateway that answers Redis clients, and waits for the node's actors.
pub(super) struct Loading {
    gateway: Gateway,
    view: Arc<OnceLock<Arc<NodeView>>>,
    api: Option<ApiPort>,
    start_api: oneshot::Sender<api::ConnectionSource>,
    /// For the console's listener, if the API shares its address.
    pub(super) shared_api: Option<SharedApi>,
}

/// A serving gateway.
pub(super) struct Gateway {
    stopping: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

/// The gateway's part for one thread.
struct GatewayThread {
    session: Session,
    store: SharedStore,
    redis: Option<SharedRedis>,
    http: Option<SharedHttp>,
    /// Only the first thread has this.
    redis_listener: Option<TcpListener>,
    /// Only the first thread has this, with the API's address. It yields once the actors have started.
    api_source: Option<(oneshot::Receiver<api::ConnectionSource>, SocketAddr)>,
    stopping: CancellationToken,
}

impl BoundGateway {
    /// Does everything that can fail. `None` if the gateway is off.
    pub(super) fn open(
        config: &NodeConfig,
        cluster: &str,
        adopted: AdoptedTls,
    ) -> Result<Option<BoundGateway>> {
        // The series exist on every node, so that dashboards show 0 instead of nothing.
        anser_gateway::metrics::Metrics::register();
        api::ApiMeter::register();
        // The owner of an embedded node would otherwise send its commands to whatever has taken the port.
        let requires_redis = config.is_embedded;
        let mut api = config.api.clone();
        let mailboxes = Arc::new(Mailboxes::new(config.request_threads.size() as usize));
        let Some(mut config) = config.gateway.clone() else { return Ok(None) };
        let secrets = Secrets::resume(&config, cluster, adopted)?;
        let redis = match config
            .redis_address
            .map(|address| listen("redis", address, bind("redis", address)?))
            .transpose()
        {
            Err(error) if config.is_development && !requires_redis => {
                tracing::warn!("{error:#}; continuing without the Redis gateway");
                config.redis_address = None;
                None
            }
            listener => listener?,
        };
        if let Some(address) = config.sentinel_address() {
            // The gateway opens this port once the node serves. An unusable address must fail the start.
            bind("sentinel", address)?;
        }
        let redis_limit = redis.as_ref().map(|_| &mut config.connections_max);
        let api_limit = api.as_mut().map(|api| &mut api.connections_max);
        share_descriptors(redis_limit.into_iter().chain(api_limit).collect());
        let (sender, receiver) = mpsc::channel(BACKLOG as usize);
        let handovers = api.as_ref().is_some_and(|api| api.shares_console).then_some(sender);
        let api = match api {
            Some(api) if api.shares_console => Some((ApiPort::Console(receiver), api)),
            Some(api) => Some((ApiPort::Reserved(bind("api", api.address)?, api.address), api)),
            None => None,
        };
        Ok(Some(BoundGateway { config, secrets, redis, api, handovers, mailboxes }))
    }

    /// The destination of the gateway's replies and ring records.
    pub(super) fn mailboxes(&self) -> Arc<Mailboxes> {
        Arc::clone(&self.mailboxes)
    }

    /// Starts to serve Redis clients on the request threads.
    pub(super) async fn start(self, switchboard: Arc<Switchboard>, threads: &[Arbiter]) -> Result<Loading> {
        let BoundGateway { config, secrets, redis: mut redis_listener, api, handovers, mailboxes } = self;
        let tls = config.tls.is_some();
        let login = config.requires_login();
        if let Some(address) = config.redis_address {
            tracing::info!(%address, tls, login, "Redis gateway started");
        }
        let queue = ListenQueue::new(switchboard.stalls().clone());
        let shared_api = handovers.map(|handovers| SharedApi { handovers, queue });
        let view = Arc::new(OnceLock::new());
        let (api, api_config) = api.unzip();
        let (start_api, api_started) = oneshot::channel();
        let mut api_source = api_config.as_ref().map(|api| (api_started, api.address));
        let http = api_config.map(|api| SharedHttp::new(api, &config, threads.len()));
        let writer = u128::from(random_u64()) << 64 | u128::from(random_u64());
        let store = SharedStore::new(config, secrets, mailboxes.clone(), writer);
        let redis = redis_listener.is_some().then(|| SharedRedis::new(&store, threads.len()));
        let mut gateway = Gateway { stopping: CancellationToken::new(), tasks: Vec::new() };
        for (thread, arbiter) in threads.iter().enumerate() {
            let part = GatewayThread {
                session: Session {
                    switchboard: switchboard.clone(),
                    view: view.clone(),
                    mailboxes: mailboxes.clone(),
                    thread,
                },
                store: store.clone(),
                redis: redis.clone(),
                http: http.clone(),
                redis_listener: redis_listener.take(),
                api_source: api_source.take(),
                // Every poll locks a token, so threads must not share one.
                stopping: gateway.stopping.child_token(),
            };
            gateway.tasks.extend(run_on(arbiter, async move { part.spawn() }).await?);
        }
        Ok(Loading { gateway, view, api, start_api, shared_api })
    }
}

impl GatewayThread {
    /// Starts the store and both protocols on the calling thread. The tasks end once they have drained.
    fn spawn(self) -> Vec<JoinHandle<()>> {
        let GatewayThread { session, store, redis, http, redis_listener, api_source, stopping } = self;
        let tls = store.config().tls.is_some();
        let login = store.config().requires_login();
        let store = Store::start(store, session.thread, Box::new(session), random_u64());
        let mut tasks = Vec::new();
        if let Some(shared) = redis {
            let stopped = stopping.clone().cancelled_owned();
            tasks.push(spawn_local(redis::serve(shared, redis_listener, store.clone(), stopped)));
        }
        if let Some(shared) = http {
            tasks.push(spawn_local(async move {
                let mut source = None;
                if let Some((started, address)) = api_source {
                    let Ok(opened) = started.await else { return };
                    tracing::info!(%address, tls, login, "HTTP API started");
                    source = Some(opened);
                }
                api::serve(shared, source, store, stopping).await;
            }));
        }
        tasks
    }
}

impl Loading {
    /// Connects the gateway to the node, whose actors must be running, and starts the HTTP API.
    pub(super) fn serve(self, view: Arc<NodeView>) -> Result<Gateway> {
        self.view.get_or_init(|| view);
        if let Some(port) = self.api {
            let source = match port {
                ApiPort::Reserved(socket, address) => {
                    api::ConnectionSource::Listener(listen("api", address, socket)?)
                }
                ApiPort::Console(handovers) => api::ConnectionSource::Console(handovers),
            };
            self.start_api.send(source).ok().context("a request thread has exited during startup")?;
        }
        Ok(self.gateway)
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

/// The node, as one thread of the gateway sees it.
struct Session {
    switchboard: Arc<Switchboard>,
    /// Empty until the actors have started.
    view: Arc<OnceLock<Arc<NodeView>>>,
    mailboxes: Arc<Mailboxes>,
    thread: usize,
}

impl store::GatewayHost for Session {
    fn address(&self) -> Address {
        Address { node: self.switchboard.me(), role: Role::Session, slot: session_of_thread(self.thread) }
    }

    fn deliver(&self, batch: Vec<Envelope>) {
        if self.switchboard.actors().is_none() {
            // The switchboard would block this thread until they start.
            if let Some(mailbox) = self.mailboxes.get(self.thread) {
                mailbox.push(batch.iter().map(|request| request.refusal(Refusal::NotServing)).collect());
            }
            return;
        }
        self.switchboard.deliver(InboundOrigin::Session(session_of_thread(self.thread)), batch);
    }

    fn is_serving(&self) -> bool {
        self.view.get().is_some_and(|view| view.serves().is_ok())
    }

    fn standing(&self) -> NodeHealth {
        match self.view.get() {
            Some(view) if view.reaches_quorum(0).is_err() => NodeHealth::Failing,
            Some(view) if view.ready().is_ok() => NodeHealth::Ready,
            Some(view) if view.serves().is_ok() => NodeHealth::Serving,
            _ => NodeHealth::Failing,
        }
    }

    fn reachable_members(&self) -> Vec<NodeId> {
        let facts = self.switchboard.peers().facts();
        facts.peers.keys().copied().filter(|node| facts.is_reachable(node)).collect()
    }

    fn reaches(&self, node: NodeId) -> bool {
        node == self.address().node || self.switchboard.peers().facts().is_reachable(&node)
    }

    fn peer_connections(&self) -> Vec<usize> {
        let Some(network) = self.switchboard.peers().network() else { return Vec::new() };
        network.peer_connections()
    }

    fn cluster_version(&self) -> Version {
        self.switchboard.peers().cluster().protocol_version()
    }

    fn tick(&self) -> Tick {
        self.switchboard.clock().tick()
    }

    fn wall_ms(&self) -> u64 {
        self.switchboard.clock().wall_ms()
    }

    fn stalls(&self) -> Arc<StallDetector> {
        self.switchboard.stalls().clone()
    }
}

/// Binds the port with this key in `[listen]`. It refuses connections until it listens.
fn bind(key: &str, address: SocketAddr) -> Result<Socket> {
    let open = || -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    open().with_context(|| cannot_listen(key, address))
}

fn listen(key: &str, address: SocketAddr, socket: Socket) -> Result<TcpListener> {
    socket.listen(BACKLOG).with_context(|| cannot_listen(key, address))?;
    Ok(socket.into())
}

fn cannot_listen(key: &str, address: SocketAddr) -> String {
    format!("cannot listen on {address}/tcp ([listen] {key}); is the port in use?")
}
