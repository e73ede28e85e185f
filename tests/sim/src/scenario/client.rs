//! Scripted clients. Each command sends one request; replies appear in the trace, and nothing is retried
//! automatically.

use super::{Category, Scenario};
use crate::job::Job;
use crate::kernel::MS;
use crate::kernel::true_wall_ms;
use crate::oracle::TYPED_KEYSPACE;
use anser_model::types::operation::Condition;
use anser_model::{
    Hlc, Key, KeyspaceId, Level, NodeId, PartitionId, RequestId, RingVersion, VersionBody, minter_order,
};
use anser_proto::client::{ClientRequest, ContextArg, GetRequest, PutRequest};
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use bytes::BytesMut;
use std::collections::BTreeMap;

/// Default request timeout.
const TIMEOUT_MS: u64 = 1000;

/// The state of one scripted client.
#[derive(Debug, Default)]
pub(super) struct ScriptedClient {
    pub seq: u64,
    pub writes: u64,
    requests_sent: u64,
    pub clock: Hlc,
    /// The last write or command and its coordinator, for `retry`.
    pub last: Option<(ClientRequest, usize)>,
    /// The request ID of each attempt to execute a command, by sequence number.
    pub executed: BTreeMap<u64, RequestId>,
}

/// The optional `name=value` arguments of a request.
#[derive(Debug, Default)]
pub(super) struct RequestOptions {
    pub at: Option<usize>,
    pub minter: Option<usize>,
    pub context: Option<ContextArg>,
    pub level: Option<Level>,
    pub keyspace: Option<String>,
    pub timeout_ms: Option<u64>,
    pub condition: Option<Condition>,
    pub ttl_ms: Option<u64>,
    /// How far the client's clock is behind.
    pub behind_ms: u64,
    pub times: Option<usize>,
}

/// The placement of a key.
pub(super) struct Location {
    pub keyspace: anser_model::KeyspaceName,
    pub id: KeyspaceId,
    pub partition: PartitionId,
    /// Node indices of the replicas.
    pub replicas: Vec<usize>,
}

impl Scenario {
    /// Locates a key in the named keyspace, or by default in the linearizable or typed one, or else in the
    /// first.
    pub(super) fn locate(&self, keyspace: Option<&str>, key: &Key) -> Result<Location, String> {
        let record = &self.world.cluster.oracle.newest;
        let known = match keyspace {
            Some(name) => record.keyspaces.iter().find(|known| known.name.as_str() == name),
            None => record.keyspaces.iter().min_by_key(|known| {
                !record.is_linearizable(known.id) && known.name.as_str() != TYPED_KEYSPACE
            }),
        };
        let known = known.ok_or("no such keyspace")?;
        let partition = record.partition_of(known.id, key);
        let sites = record.placement.sites(&known.replicas, partition);
        let replicas = sites.iter().filter_map(|site| self.names.index_of(&site.node)).collect();
        Ok(Location { keyspace: known.name.clone(), id: known.id, partition, replicas })
    }

    /// Sends a write from client `c`, choosing a request ID that selects the desired minter.
    pub(super) fn put(
        &mut self,
        c: usize,
        key: Key,
        body: VersionBody,
        options: RequestOptions,
    ) -> Result<(), String> {
        let found = self.locate(options.keyspace.as_deref(), &key)?;
        let at = options.at.unwrap_or_else(|| self.names.nodes()[0]);
        let own = found.replicas.iter().copied().find(|n| *n == at);
        let minter = options.minter.or(own).unwrap_or(found.replicas[0]);
        let dc = &self.world.cluster.nodes[minter].entry.dc;
        let near: Vec<NodeId> = found
            .replicas
            .iter()
            .map(|n| &self.world.cluster.nodes[*n])
            .filter(|node| node.entry.dc == *dc)
            .map(|node| node.id())
            .collect();
        let wanted = self.world.cluster.nodes[minter].id();
        if !near.contains(&wanted) {
            return Err("the minter is not a replica of the key".into());
        }
        let wall_ms = true_wall_ms(self.world.cluster.now());
        let client = &mut self.clients[c];
        loop {
            client.seq += 1;
            let rid = RequestId { writer: c as u128 + 1, seq: client.seq };
            if minter_order(rid, &near).first() == Some(&wanted) {
                break;
            }
        }
        client.writes += 1;
        client.clock = client.clock.tick(wall_ms);
        let rid = RequestId { writer: c as u128 + 1, seq: client.seq };
        let put = PutRequest {
            keyspace: found.keyspace,
            key,
            rid,
            issued: client.clock,
            expires: None,
            body,
            context: options.context.unwrap_or(ContextArg::Blind),
            level: options.level,
            retry: false,
        };
        self.names.register(rid, format!("c{}.{}", c + 1, self.clients[c].writes));
        let request = ClientRequest::Put(Box::new(put));
        self.clients[c].last = Some((request.clone(), at));
        self.ask(c, at, request, options.timeout_ms);
        Ok(())
    }

    /// Sends the last write of client `c` again, with the same request ID.
    pub(super) fn retry(&mut self, c: usize, options: &RequestOptions) -> Result<(), String> {
        let (mut request, at) = self.clients[c].last.clone().ok_or("the client has no write to retry")?;
        match &mut request {
            ClientRequest::Put(put) => put.retry = true,
            ClientRequest::Execute(execute) => execute.request.retry = true,
            _ => {}
        }
        self.ask(c, options.at.unwrap_or(at), request, options.timeout_ms);
        Ok(())
    }

    /// Sends a read from client `c`.
    pub(super) fn get(&mut self, c: usize, key: Key, options: &RequestOptions) -> Result<(), String> {
        let found = self.locate(options.keyspace.as_deref(), &key)?;
        let at = options.at.unwrap_or_else(|| self.names.nodes()[0]);
        let get = GetRequest { keyspace: found.keyspace, key, level: options.level };
        self.ask(c, at, ClientRequest::Get(get), options.timeout_ms);
        Ok(())
    }

    /// Sends a request from client `c` to node `n`.
    pub(super) fn ask(&mut self, c: usize, n: usize, request: ClientRequest, timeout_ms: Option<u64>) {
        let now = self.world.cluster.now();
        let client = &mut self.clients[c];
        client.requests_sent += 1;
        if let ClientRequest::Execute(execute) = &request
            && !self.world.cluster.profile.has_types
        {
            client.executed.insert(client.requests_sent, execute.request.rid);
        }
        let end = self.world.cluster.nodes.len() + c;
        let id = self.world.cluster.nodes[n].id();
        let slot = u32::try_from(c).expect("few clients");
        let envelope = Envelope {
            from: Address { node: id, role: Role::Session, slot },
            to: Address { node: id, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: slot, seq: self.clients[c].requests_sent },
            ring_version: RingVersion(0),
            deadline: Tick(now + timeout_ms.unwrap_or(TIMEOUT_MS) * MS),
            body: Body::Client(request),
        };
        let mark = self.mark_between(end, n, &envelope.body);
        let from = self.names.address(&envelope.from);
        let to = self.names.address(&envelope.to);
        let body = self.names.body(&envelope.body);
        self.line(Category::Clients, format!("{from} -> {to} {body}{mark}"));
        let node = &self.world.cluster.nodes[n];
        if !node.up || self.world.cluster.network.is_cut(end, n) {
            return;
        }
        let mut buffer = BytesMut::new();
        frame::encode(&envelope, Tick(now), &mut buffer).expect("a request can be encoded");
        let bytes = buffer.freeze().slice(LENGTH_BYTES..);
        let boot = node.boot;
        self.world.cluster.schedule.after(MS / 10, Job::Frame { from: end, to: n, boot, bytes });
    }
}
