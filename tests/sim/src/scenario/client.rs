//! Scripted clients. Each command sends one request; replies appear in the trace, and nothing is retried
//! automatically.

use super::{Stage, Telling};
use crate::schedule::MS;
use crate::world::Job;
use crate::world::node::true_wall_ms;
use anser_model::{
    Body as Value, Hlc, Key, KeyspaceId, Level, NodeId, PartitionId, RequestId, RingVersion, minter_order,
};
use anser_proto::client::{ClientRequest, ContextArg, GetRequest, PutRequest};
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use bytes::BytesMut;

/// Default request timeout.
const PATIENCE_MS: u64 = 1000;

/// The state of one scripted client.
#[derive(Debug, Default)]
pub(super) struct Player {
    seq: u64,
    writes: u64,
    asks: u64,
    clock: Hlc,
    /// The last write and its coordinator, for `retry`.
    last: Option<(PutRequest, usize)>,
}

/// The optional `name=value` arguments of a request.
#[derive(Debug, Default)]
pub(super) struct Extras {
    pub at: Option<usize>,
    pub minter: Option<usize>,
    pub context: Option<ContextArg>,
    pub level: Option<Level>,
    pub keyspace: Option<String>,
    pub within_ms: Option<u64>,
}

/// The placement of a key.
pub(super) struct Where {
    pub keyspace: anser_model::KeyspaceName,
    pub id: KeyspaceId,
    pub partition: PartitionId,
    /// Node indices of the replicas.
    pub replicas: Vec<usize>,
}

impl Stage {
    /// Locates a key in the named keyspace, or by default in the first.
    pub(super) fn locate(&self, keyspace: Option<&str>, key: &Key) -> Result<Where, String> {
        let record = &self.world.truth.rows;
        let mut keyspaces = record.keyspaces.iter();
        let known = keyspaces.find(|known| keyspace.is_none_or(|name| known.name.as_str() == name));
        let known = known.ok_or("no such keyspace")?;
        let partition = record.partition_of(known.id, key);
        let sites = record.placement.sites(&known.replicas, partition);
        let replicas = sites.iter().filter_map(|site| self.names.place_of(&site.node)).collect();
        Ok(Where { keyspace: known.name.clone(), id: known.id, partition, replicas })
    }

    /// Sends a write from client `c`, choosing a request ID that selects the desired minter.
    pub(super) fn put(&mut self, c: usize, key: Key, body: Value, extras: Extras) -> Result<(), String> {
        let found = self.locate(extras.keyspace.as_deref(), &key)?;
        let at = extras.at.unwrap_or_else(|| self.names.nodes()[0]);
        let own = found.replicas.iter().copied().find(|n| *n == at);
        let minter = extras.minter.or(own).unwrap_or(found.replicas[0]);
        let dc = &self.world.nodes[minter].entry.dc;
        let near: Vec<NodeId> = found
            .replicas
            .iter()
            .map(|n| &self.world.nodes[*n])
            .filter(|node| node.entry.dc == *dc)
            .map(|node| node.id())
            .collect();
        let wanted = self.world.nodes[minter].id();
        if !near.contains(&wanted) {
            return Err("the minter is not a replica of the key".into());
        }
        let wall_ms = true_wall_ms(self.world.now());
        let player = &mut self.players[c];
        loop {
            player.seq += 1;
            let rid = RequestId { writer: c as u128 + 1, seq: player.seq };
            if minter_order(rid, &near).first() == Some(&wanted) {
                break;
            }
        }
        player.writes += 1;
        player.clock = player.clock.tick(wall_ms);
        let rid = RequestId { writer: c as u128 + 1, seq: player.seq };
        let put = PutRequest {
            keyspace: found.keyspace,
            key,
            rid,
            issued: player.clock,
            expires: None,
            body,
            context: extras.context.unwrap_or(ContextArg::Blind),
            level: extras.level,
            retry: false,
        };
        self.names.christen(rid, format!("c{}.{}", c + 1, self.players[c].writes));
        self.players[c].last = Some((put.clone(), at));
        self.ask(c, at, ClientRequest::Put(Box::new(put)), extras.within_ms);
        Ok(())
    }

    /// Sends the last write of client `c` again, with the same request ID.
    pub(super) fn retry(&mut self, c: usize, extras: &Extras) -> Result<(), String> {
        let (put, at) = self.players[c].last.clone().ok_or("the client has no write to retry")?;
        let put = PutRequest { retry: true, ..put };
        self.ask(c, extras.at.unwrap_or(at), ClientRequest::Put(Box::new(put)), extras.within_ms);
        Ok(())
    }

    /// Sends a read from client `c`.
    pub(super) fn get(&mut self, c: usize, key: Key, extras: &Extras) -> Result<(), String> {
        let found = self.locate(extras.keyspace.as_deref(), &key)?;
        let at = extras.at.unwrap_or_else(|| self.names.nodes()[0]);
        let get = GetRequest { keyspace: found.keyspace, key, level: extras.level };
        self.ask(c, at, ClientRequest::Get(get), extras.within_ms);
        Ok(())
    }

    fn ask(&mut self, c: usize, n: usize, request: ClientRequest, within_ms: Option<u64>) {
        let now = self.world.now();
        self.players[c].asks += 1;
        let (end, id) = (self.world.nodes.len() + c, self.world.nodes[n].id());
        let slot = u32::try_from(c).expect("few clients");
        let envelope = Envelope {
            from: Address { node: id, role: Role::Session, slot },
            to: Address { node: id, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: slot, seq: self.players[c].asks },
            step: RingVersion(0),
            deadline: Tick(now + within_ms.unwrap_or(PATIENCE_MS) * MS),
            body: Body::Client(request),
        };
        let mark = self.mark_between(end, n, &envelope.body);
        let (from, to) = (self.names.address(&envelope.from), self.names.address(&envelope.to));
        let body = self.names.body(&envelope.body);
        self.line(Telling::Clients, format!("{from} -> {to} {body}{mark}"));
        let node = &self.world.nodes[n];
        if !node.up || self.world.network.is_cut(end, n) {
            return;
        }
        let mut buffer = BytesMut::new();
        frame::encode(&envelope, Tick(now), &mut buffer).expect("a request can be encoded");
        let bytes = buffer.freeze().slice(LENGTH_BYTES..);
        let boot = node.boot;
        self.world.schedule.after(MS / 10, Job::Frame { from: end, to: n, boot, bytes });
    }
}
