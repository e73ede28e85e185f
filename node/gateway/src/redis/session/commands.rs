//! The commands on the connection, such as `HELLO`, `AUTH`, `RESET`, `SELECT`, `CLIENT` and `WAIT`.

use super::{PortKind, Session, WatchState, info};
use crate::cause::Cause;
use crate::redis::session::clients::{ClientDetails, ClientInfo};
use crate::redis::session::{pubsub, sentinel};
use crate::store::StoreError;
use anser_resp::{ClientAction, ConnectionAction, Credentials, Frame, Protocol, SubscriptionAction};
use bytes::Bytes;
use std::fmt::Write;
use std::sync::Arc;

/// The size limit of a connection's name, and of its library's name and version.
const NAME_BYTES_MAX: usize = 1024;
const HELLO_BEFORE_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, \
    otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select \
    the RESP protocol version at the same time";

impl Session {
    /// Runs a command on the connection. No other command of the connection may be running.
    pub(crate) async fn run(&self, action: ConnectionAction) -> Frame {
        let result = match action {
            ConnectionAction::Hello { protocol, credentials, name } => {
                self.hello(protocol, credentials, name).await
            }
            ConnectionAction::Auth(credentials) => self.log_in(credentials).await.map(|()| Frame::OK),
            ConnectionAction::Quit => {
                self.has_quit.set(true);
                Ok(Frame::OK)
            }
            ConnectionAction::Reset => {
                self.service.pubsub.unsubscribe_all(&self.client);
                self.client.set_protocol(Protocol::Resp2);
                self.client.set_database(0);
                *self.client.details() = ClientDetails::default();
                self.unwatch();
                self.set_caller(self.first_caller.clone());
                Ok(Frame::status("RESET"))
            }
            ConnectionAction::Select(index) => self.select(index).await.map_err(|error| error.frame()),
            ConnectionAction::Client(action) => self.client_command(action),
            ConnectionAction::Subscription(action) => {
                if let SubscriptionAction::Add(kind, names) = &action
                    && pubsub::commands::wants_events(self, *kind, names)
                {
                    sentinel::monitor::prepare_switches(&self.service).await;
                }
                pubsub::commands::change(self, action).await
            }
            ConnectionAction::PubSub(query) => {
                pubsub::commands::describe(self, query).await.map_err(|error| error.frame())
            }
            ConnectionAction::Sentinel(query) => Ok(sentinel::discovery::answer(self, query).await),
            ConnectionAction::Role => Ok(self.role()),
            ConnectionAction::Info(sections) => Ok(info::reply(&self.info(&sections).await, &sections)),
            ConnectionAction::ConfigGet(patterns) => Ok(info::settings(self.store().config(), &patterns)),
            ConnectionAction::Wait { .. } => Ok(Frame::count(self.synced_replicas().saturating_sub(1))),
            ConnectionAction::WaitForSync => {
                // The first replica stands for the master.
                let synced = self.synced_replicas();
                Ok(Frame::Array(vec![Frame::count(synced.min(1)), Frame::count(synced.saturating_sub(1))]))
            }
        };
        result.unwrap_or_else(|error| error)
    }

    async fn log_in(&self, Credentials { user, password }: Credentials) -> Result<(), Frame> {
        self.set_caller(Some(self.store().authenticate(user.as_deref(), &password).await?));
        Ok(())
    }

    async fn hello(
        &self,
        protocol: Option<Protocol>,
        credentials: Option<Credentials>,
        name: Option<Bytes>,
    ) -> Result<Frame, Frame> {
        let name = name.map(within_limit).transpose()?;
        if let Some(credentials) = credentials {
            self.log_in(credentials).await?;
        }
        if !self.is_logged_in() {
            return Err(Frame::error(HELLO_BEFORE_LOGIN));
        }
        if let Some(protocol) = protocol {
            self.client.set_protocol(protocol);
        }
        if let Some(name) = name {
            self.client.details().name = name;
        }
        let is_sentinel = self.port == PortKind::Sentinel;
        let mut fields = vec![
            ("server", Frame::bulk("redis")),
            ("version", Frame::bulk(info::REDIS_VERSION)),
            ("proto", Frame::Integer(number(self.protocol()))),
            ("id", Frame::count(self.client.id)),
            ("mode", Frame::bulk(if is_sentinel { "sentinel" } else { "standalone" })),
            ("role", Frame::bulk("master")),
            ("modules", Frame::Array(Vec::new())),
        ];
        if is_sentinel {
            fields.retain(|(name, _)| *name != "role");
        }
        Ok(Frame::Map(fields.into_iter().map(|(name, value)| (Frame::bulk(name), value)).collect()))
    }

    /// Adopts the index even if its keyspace cannot be used now. Some libraries carry on after the error, and
    /// their commands must fail instead of reaching the previous keyspace.
    async fn select(&self, index: u32) -> Result<Frame, StoreError> {
        let reply = self.store().select(&self.caller()?, index).await.map(|_| Frame::OK);
        if reply.is_err() && self.store().is_out_of_range(index) {
            return reply;
        }
        let previous = self.database();
        self.client.set_database(index);
        if previous != index && matches!(*self.watch.borrow(), WatchState::Keys(_)) {
            self.watch.replace(WatchState::Broken("SELECT changed the keyspace after WATCH"));
        }
        reply
    }

    /// The number of replicas that synced every write since the last `WAIT` or `WAITAOF`. It never waits,
    /// since confirmations that arrive after a reply are not reported to the gateway.
    fn synced_replicas(&self) -> u8 {
        if let Some(durable) = self.durable.take() {
            self.confirmed.set(durable);
        }
        self.confirmed.get()
    }

    fn client_command(&self, action: ClientAction) -> Result<Frame, Frame> {
        let details = || self.client.details();
        match action {
            ClientAction::SetName(name) => details().name = within_limit(name)?,
            ClientAction::SetLibraryName(name) => details().library_name = within_limit(name)?,
            ClientAction::SetLibraryVersion(version) => details().library_version = within_limit(version)?,
            ClientAction::GetName => {
                let name = details().name.clone();
                return Ok(if name.is_empty() { Frame::Null } else { Frame::Bulk(name) });
            }
            ClientAction::Id => return Ok(Frame::count(self.client.id)),
            ClientAction::Info => return Ok(self.describe(std::slice::from_ref(&self.client))),
            ClientAction::List { ids, is_subscribed } => {
                return Ok(self.describe(&self.list(ids, is_subscribed)));
            }
        }
        Ok(Frame::OK)
    }

    /// The connections of the caller's own name. No grant covers the addresses of other clients.
    fn list(&self, mut ids: Option<Vec<u64>>, is_subscribed: Option<bool>) -> Vec<Arc<ClientInfo>> {
        ids.iter_mut().for_each(|ids| ids.sort_unstable());
        let user = self.client.details().user.clone();
        let mut clients = self.service.clients.list();
        clients.retain(|client| {
            client.details().user == user
                && is_subscribed.is_none_or(|wanted| client.is_subscribed() == wanted)
                && ids.as_ref().is_none_or(|ids| ids.binary_search(&client.id).is_ok())
        });
        clients
    }

    /// The lines of `CLIENT LIST`. Fields without a meaning here are constant, since libraries expect them.
    fn describe(&self, clients: &[Arc<ClientInfo>]) -> Frame {
        let mut text = String::new();
        for client in clients {
            let ClientDetails { user, name, library_name, library_version } = &client.details().clone();
            let [name, library_name, library_version] =
                [name, library_name, library_version].map(|bytes| String::from_utf8_lossy(bytes));
            let database = client.database();
            let subscriber = client.subscriber();
            let flags = if subscriber.is_empty() { 'N' } else { 'P' };
            let patterns = subscriber.patterns();
            let channels = subscriber.count() - patterns;
            // Writing to a string cannot fail.
            let _ = writeln!(
                text,
                "id={} addr={} laddr={} fd=0 name={name} age={} idle=0 flags={flags} db={database} \
                 sub={channels} psub={patterns} ssub=0 multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 \
                 obl=0 oll=0 omem=0 tot-mem={} events=r cmd=NULL user={user} redir=-1 resp={} \
                 lib-name={library_name} lib-ver={library_version}",
                client.id,
                client.address,
                self.store().config().reported_address(),
                client.opened.elapsed().as_secs(),
                client.usage().total(),
                number(client.protocol()),
            );
        }
        Frame::Verbatim(text.into())
    }
}

fn number(protocol: Protocol) -> i64 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}

fn within_limit(name: Bytes) -> Result<Bytes, Frame> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Cause::Limit.frame(format!("the name exceeds the limit of {NAME_BYTES_MAX} bytes")));
    }
    Ok(name)
}
