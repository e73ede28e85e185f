//! The state that requests share, and the first steps of each: its login, keyspace and common parameters.
//!
//! Invariant: a request is authenticated by its own `Authorization` header or by its connection's
//! certificate, never by an earlier request, since a proxy may send several users' requests on one
//! connection.

use super::attempts::attempt_of;
use super::buffers::Buffers;
use super::config::ApiConfig;
use super::headers::single_header;
use super::meter::ApiMeter;
use super::problem::Problem;
use super::query::{Query, decode};
use super::stale_input;
use crate::auth::Caller;
use crate::cause::Cause;
use crate::store::{Scope, Store, StoreError};
use anser_model::ring::Permission;
use anser_model::{Key, KeyspaceName, Level};
use anser_proto::drivers::retry::TIMEOUT_MAX;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use std::rc::Rc;
use tokio_util::sync::CancellationToken;

/// The API on one thread. Its buffers and its meter belong to the whole node.
pub(super) struct HttpApi {
    pub config: ApiConfig,
    pub store: Store,
    pub buffers: Buffers,
    pub meter: ApiMeter,
    /// The memory of the keys that watches know. Not a part of `buffers`, since watches hold it for good.
    pub watched_keys: Buffers,
    /// Cancelled when the node stops.
    pub stopping: CancellationToken,
}

/// The state of one connection.
#[derive(Clone)]
pub(super) struct HttpSession {
    pub api: Rc<HttpApi>,
    /// The caller of requests without a password: from a certificate, or anonymous on loopback.
    pub caller: Option<Caller>,
}

/// Marks a route on which an unknown keyspace has status 503 until the node serves. A node that has lost its
/// disk starts with an outdated ring record, and status 400 would make a feed's consumer give up.
#[derive(Clone, Copy)]
pub(super) struct DoubtsOutdatedRecord;

/// An authorized request for a keyspace.
pub(super) struct ApiCall {
    pub api: Rc<HttpApi>,
    pub scope: Scope,
    pub query: Query,
    pub headers: HeaderMap,
    pub body: Body,
    /// The decoded path after the keyspace.
    key: Bytes,
}

impl ApiCall {
    /// Begins a request whose path is `/v1/ROUTE/KEYSPACE`, and perhaps `/KEY`.
    pub async fn begin(session: HttpSession, request: Request) -> Result<ApiCall, Problem> {
        let (head, body) = request.into_parts();
        let store = session.api.store.clone();
        let arrived_ms = store.now_ms();
        let last_stall = store.sockets().detector().last_end();
        let caller = session.authenticate(&head.headers).await?;
        // A password may have waited for its verification.
        if store.sockets().detector().last_end() != last_stall {
            return Err(stale_input::refusal());
        }
        let mut segments = head.uri.path().splitn(5, '/').skip(3);
        let name = decode(segments.next().unwrap_or_default())?;
        let name = KeyspaceName::new(String::from_utf8_lossy(&name)).map_err(Problem::invalid)?;
        let key = decode(segments.next().unwrap_or_default())?;
        // Before a body is read. The store checks the grant again at every attempt. A batch may only read.
        let may_only_read = head.method.is_safe() || head.method == Method::POST;
        store.authorize(&caller, &name, if may_only_read { Permission::Read } else { Permission::Write })?;
        let keyspace = store.keyspace_named(&name)?.ok_or_else(|| {
            if head.extensions.get::<DoubtsOutdatedRecord>().is_some() && !store.is_serving() {
                return Problem::from(StoreError::NotReady);
            }
            Problem::new(
                Cause::UnknownKeyspace,
                format!("there is no keyspace {name}; create it with `anser keyspace create {name}`"),
            )
        })?;
        let mut query = Query::parse(head.uri.query().unwrap_or_default())?;
        let level = query.parsed("consistency", str::parse::<Level>)?;
        let timeout = query.duration("timeout", TIMEOUT_MAX)?;
        let attempt = attempt_of(&mut query, &head.headers, &keyspace, arrived_ms)?;
        let scope = Scope { store, caller, keyspace, level, timeout, attempt };
        Ok(ApiCall { api: session.api, scope, query, headers: head.headers, body, key })
    }

    pub fn key(&self) -> Result<Key, Problem> {
        Key::new(self.key.clone()).map_err(Problem::invalid)
    }
}

impl HttpSession {
    async fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, Problem> {
        let refusal = |detail| Problem::new(Cause::LoginRequired, detail);
        let Some(authorization) = single_header(headers, &header::AUTHORIZATION)? else {
            return self.caller.clone().ok_or_else(|| {
                refusal("a login is required; send `Authorization: Basic`, or a client certificate")
            });
        };
        let basic = authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
        let credentials =
            basic.and_then(|(_, encoded)| STANDARD.decode(encoded.trim()).ok()).unwrap_or_default();
        let mut parts = credentials.splitn(2, |byte| *byte == b':');
        let (name, password) = parts
            .next()
            .zip(parts.next())
            .ok_or_else(|| refusal("Authorization: expected `Basic` and NAME:PASSWORD in base64"))?;
        // Boxed, so that it does not enlarge the future of every request.
        let caller = Box::pin(self.api.store.log_in(name, password)).await?;
        caller.ok_or_else(|| refusal("the name or the password is wrong, or the name is revoked"))
    }
}
