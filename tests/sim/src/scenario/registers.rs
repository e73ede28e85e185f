//! The commands and the notation for the register of a scenario: the key `key-0` in the linearizable keyspace
//! `bank`, on which the simulator checks its invariants.
//!
//! The state `{b1.0 "7" r1; promised b2}` holds the first proposal of ballot `b1`, whose value has revision
//! `r1`, and a promise for another ballot. Ballots and revisions are numbered in order of appearance.

use super::Scenario;
use super::client::RequestOptions;
use super::names::{Names, ordinal, text};
use super::types::{format_replies, format_request};
use crate::actor::SHARDS;
use crate::clients::put;
use crate::cluster::Cluster;
use crate::kernel::MS;
use crate::kernel::true_wall_ms;
use crate::oracle::translation::is_result;
use crate::workloads::history;
use anser_model::state::register::{Ballot, ProposalId, Register, Request};
use anser_model::types::operation::{Command, Condition, Entry, Expiry, ListCommand, Reply, Revision, Value};
use anser_model::{RequestId, proposer_rank};
use anser_proto::client::ClientRequest;
use anser_proto::consensus::register::{ExecuteRequest, RegisterAction, RegisterReply};
use anser_proto::quorum::majority::majority_dc;
use anser_proto::{Body, Envelope};
use anser_storage::group_of;
use bytes::Bytes;

/// Virtual time for each request of a repeated command.
const REPETITION_US: u64 = 2 * MS;

impl Scenario {
    /// The slot of the register, or of the typed key.
    pub(super) fn special_slot(&self) -> Result<usize, String> {
        let slot = self.world.cluster.oracle.plain_slots().end;
        (slot < self.world.cluster.oracle.slots.len())
            .then_some(slot)
            .ok_or("the cluster has no such keyspace".into())
    }

    /// Sends a command from client `c`. Of several repetitions, only the last is traced.
    pub(super) fn execute(
        &mut self,
        c: usize,
        words: &[&str],
        options: &RequestOptions,
    ) -> Result<(), String> {
        let condition = options.condition.unwrap_or(Condition::None);
        let command = match words {
            ["get"] => Command::Get,
            ["increment"] => Command::Increment { by: 1 },
            ["delete"] => Command::Delete { condition },
            ["put", number] => {
                let number = number.parse().map_err(|_| format!("invalid number {number}"))?;
                put(number, options.ttl_ms.map_or(Expiry::Never, Expiry::AfterMs), condition)
            }
            _ => return Err("expected one of: get, increment, delete, put NUMBER".into()),
        };
        let slot = self.special_slot()?;
        for _ in 1..options.times.unwrap_or(1) {
            self.execute_once(c, slot, command.clone(), options);
            self.advance(REPETITION_US);
            self.lines.clear();
        }
        self.execute_once(c, slot, command, options);
        Ok(())
    }

    fn execute_once(&mut self, c: usize, slot: usize, command: Command, options: &RequestOptions) {
        let event = history::record_invocation(
            &mut self.world.cluster.oracle,
            &self.world.cluster.recorder,
            slot,
            &command,
        );
        let request = self.new_request(c, command, options);
        self.events.insert(request.rid, event);
        self.send_request(c, slot, request, options);
    }

    /// The first attempt of the next request of client `c`.
    pub(super) fn new_request(&mut self, c: usize, command: Command, options: &RequestOptions) -> Request {
        let client = &mut self.clients[c];
        client.seq += 1;
        client.clock = client.clock.tick(true_wall_ms(self.world.cluster.now()) - options.behind_ms);
        let rid = RequestId { writer: c as u128 + 1, seq: client.seq };
        if !command.is_read() {
            client.writes += 1;
            self.names.register(rid, format!("c{}.{}", c + 1, client.writes));
        }
        Request { rid, issued: client.clock, retry: false, commands: vec![command], extension: None }
    }

    /// Sends a request for the register from client `c`.
    pub(super) fn send_request(&mut self, c: usize, slot: usize, request: Request, options: &RequestOptions) {
        let known = &self.world.cluster.oracle.slots[slot];
        let is_repeatable = !request.only_confirms();
        let request = ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: known.keyspace_name.clone(),
            key: known.key.clone(),
            request,
            read_level: None,
            write_level: None,
        }));
        let at = options.at.unwrap_or_else(|| self.names.nodes()[0]);
        if is_repeatable {
            self.clients[c].last = Some((request.clone(), at));
        }
        self.ask(c, at, request, options.timeout_ms);
    }

    /// Adds a reply to a client to the history, and checks the history.
    pub(super) fn follow_reply(&mut self, envelope: &Envelope) {
        let Body::ClientReply(reply) = &envelope.body else { return };
        let client = &self.clients[envelope.to.slot as usize];
        let Some(&rid) = client.executed.get(&envelope.op.seq) else { return };
        if !is_result(&reply.outcome) {
            return;
        }
        // The checker knows no lists.
        let Some(&event) = self.events.get(&rid) else { return };
        let Cluster { oracle, recorder, .. } = &mut self.world.cluster;
        if let Some(reply) = history::verify_result(oracle, recorder, event, rid, &reply.outcome) {
            history::record_reply(oracle, recorder, event, reply);
            history::check(oracle, recorder);
        }
    }

    /// Prints the register's replicas, in their order of preference as proposers.
    pub(super) fn print_proposers(&mut self) -> Result<(), String> {
        let oracle = &self.world.cluster.oracle;
        let known = &oracle.slots[self.special_slot()?];
        let mut replicas = known.nodes.clone();
        let rank = proposer_rank(&known.key);
        let dc_of = |n: &usize| &self.world.cluster.nodes[*n].entry.dc;
        let dcs: Vec<_> = known.nodes.iter().map(dc_of).collect();
        let majority = if oracle.newest.is_linearizable(known.keyspace) { majority_dc(&dcs) } else { None };
        replicas.sort_by_key(|n| (Some(dc_of(n)) != majority, rank(&oracle.ids[*n])));
        let names: Vec<String> = replicas.into_iter().map(|n| self.names.node(n)).collect();
        self.lines.push(names.join(" "));
        Ok(())
    }

    /// Reports the SSTables that hold the register on node `n` as corrupt.
    pub(super) fn corrupt_register(&mut self, n: usize) -> Result<(), String> {
        let partition = self.world.cluster.oracle.slots[self.special_slot()?].partition();
        self.world.cluster.report_corrupt_group(n, u32::from(partition.0) % SHARDS, group_of(partition));
        Ok(())
    }
}

fn texts(items: &[Bytes]) -> String {
    items.iter().map(|item| text(item)).collect::<Vec<_>>().join(" ")
}

/// The kind of a request, as used in traces and filters.
pub(super) fn action_kind(action: &RegisterAction) -> &'static str {
    match action {
        RegisterAction::Propose { .. } => "Propose",
        RegisterAction::Read => "ReadRegister",
        RegisterAction::Confirm { .. } => "Confirm",
        RegisterAction::Prepare { .. } => "PrepareRegister",
        RegisterAction::Accept { .. } => "AcceptRegister",
        RegisterAction::AcceptFromReserve { .. } => "AcceptFromReserve",
        RegisterAction::FindWaiters => "FindWaiters",
    }
}

/// The kind of a reply, as used in traces and filters.
pub(super) fn reply_kind(reply: &RegisterReply) -> &'static str {
    match reply {
        RegisterReply::Preparing { .. } => "Preparing",
        RegisterReply::Proposed { .. } => "Proposed",
        RegisterReply::State { .. } => "Register",
        RegisterReply::Confirmed => "Confirmed",
        RegisterReply::OwnerChanged => "OwnerChanged",
        RegisterReply::Voted { .. } => "Voted",
        RegisterReply::VotedWithoutRoom { .. } => "VotedWithoutRoom",
        RegisterReply::Faulted(_) => "Faulted",
        RegisterReply::Waiters { .. } => "Waiters",
    }
}

impl Names {
    fn ballot(&mut self, ballot: Ballot) -> String {
        format!("b{}", ordinal(&mut self.ballots, ballot))
    }

    fn revision(&mut self, revision: Revision) -> String {
        format!("r{}", ordinal(&mut self.revisions, revision))
    }

    /// Parses the condition `absent`, `present`, or the name of a revision.
    pub(super) fn condition_named(&self, name: &str) -> Option<Condition> {
        match name {
            "absent" => Some(Condition::Absent),
            "present" => Some(Condition::Present),
            _ => {
                let number: usize = name.strip_prefix('r')?.parse().ok()?;
                self.revisions.get(number.checked_sub(1)?).copied().map(Condition::Revision)
            }
        }
    }

    fn proposal(&mut self, id: ProposalId) -> String {
        format!("{}.{}", self.ballot(id.ballot), id.seq)
    }

    fn entry(&mut self, Entry { value, revision, expires_at_ms }: &Entry) -> String {
        let value = match value {
            Value::Bytes(bytes) => text(bytes),
            collection => String::from_utf8_lossy(&collection.render()).into_owned(),
        };
        let ttl = if expires_at_ms.is_some() { " with TTL" } else { "" };
        format!("{value} {}{ttl}", self.revision(*revision))
    }

    /// Formats a register that is not empty.
    pub(super) fn register_state(&mut self, register: &Register) -> String {
        let accepted = register.accepted().map(|proposal| {
            let id = self.proposal(proposal.id());
            let value = proposal.entry().map_or_else(|| "tombstone".into(), |entry| self.entry(entry));
            match proposal.kept_replies() {
                0 => format!("{id} {value}"),
                kept => format!("{id} {value}, {kept} kept"),
            }
        });
        let promised =
            (!register.is_clean()).then(|| format!("promised {}", self.ballot(register.promised())));
        format!("{{{}}}", accepted.into_iter().chain(promised).collect::<Vec<_>>().join("; "))
    }

    /// Formats a client's request.
    pub(super) fn commands(&mut self, request: &Request) -> String {
        if self.has_types {
            return format_request(&request.commands);
        }
        if request.only_confirms() {
            return "confirm".into();
        }
        let commands: Vec<String> = request.commands.iter().map(|command| self.command(command)).collect();
        match (request.is_read(), request.retry) {
            (true, _) => commands.join(", "),
            (false, false) => format!("{} ({})", commands.join(", "), self.request(&request.rid)),
            (false, true) => format!("{} ({}, retry)", commands.join(", "), self.request(&request.rid)),
        }
    }

    fn command(&mut self, command: &Command) -> String {
        let (verb, condition) = match command {
            Command::Get => return "get".into(),
            Command::Increment { .. } => return "increment".into(),
            Command::Restore { .. } => return "restore".into(),
            Command::List(ListCommand::Push { items, .. }) => return format!("push {}", texts(items)),
            Command::List(ListCommand::Pop { .. }) => return "pop".into(),
            Command::Put { value: Value::Bytes(value), condition, .. } => {
                (format!("put {}", text(value)), condition)
            }
            Command::Delete { condition } => ("delete".into(), condition),
            typed => return format!("{typed:?}"),
        };
        match condition {
            Condition::None => verb,
            Condition::Absent => format!("{verb} if absent"),
            Condition::Present => format!("{verb} if present"),
            Condition::Revision(revision) => format!("{verb} if {}", self.revision(*revision)),
        }
    }

    /// Formats the results of a request.
    pub(super) fn results(&mut self, replies: &[Reply]) -> String {
        if self.has_types {
            return format_replies(replies);
        }
        let result = |reply: &Reply| match reply {
            Reply::Value(None) => "not found".into(),
            Reply::Value(Some(entry)) => self.entry(entry),
            Reply::Written { revision } => format!("written, {}", self.revision(*revision)),
            Reply::Deleted { existed: true } => "deleted".into(),
            Reply::Deleted { existed: false } => "nothing to delete".into(),
            Reply::ConditionFailed { current: None } => "condition failed, key absent".into(),
            Reply::ConditionFailed { current: Some(revision) } => {
                format!("condition failed, key at {}", self.revision(*revision))
            }
            Reply::Number { value, revision } => format!("{value}, {}", self.revision(*revision)),
            Reply::Items(items) => texts(items),
            Reply::Rejected(rejection) => format!("rejected: {rejection}"),
            typed => format!("{typed:?}"),
        };
        replies.iter().map(result).collect::<Vec<String>>().join("; ")
    }

    /// Formats the content of a proposer's request.
    pub(super) fn action(&mut self, action: &RegisterAction) -> String {
        match action {
            RegisterAction::Propose { requests, prepared, .. } => {
                let batch: Vec<String> = requests.iter().map(|request| self.commands(request)).collect();
                let prepared = prepared.map(|ballot| format!(" under {}", self.ballot(ballot)));
                batch.join(", ") + &prepared.unwrap_or_default()
            }
            RegisterAction::Read | RegisterAction::Confirm { .. } | RegisterAction::FindWaiters => {
                String::new()
            }
            RegisterAction::Prepare { ballot, .. } => self.ballot(*ballot),
            RegisterAction::Accept { state } | RegisterAction::AcceptFromReserve { state, .. } => {
                self.encoded(state)
            }
        }
    }

    /// Formats the content of a replica's reply.
    pub(super) fn register_reply(&mut self, reply: &RegisterReply) -> String {
        match reply {
            RegisterReply::Preparing { ballot, .. } => self.ballot(*ballot),
            RegisterReply::Proposed { state, .. } | RegisterReply::State { state, .. } => self.encoded(state),
            RegisterReply::Confirmed | RegisterReply::OwnerChanged | RegisterReply::Faulted(_) => {
                String::new()
            }
            RegisterReply::Waiters { exist } => exist.to_string(),
            RegisterReply::Voted { promised, newer: None }
            | RegisterReply::VotedWithoutRoom { promised, newer: None, .. } => {
                format!("promised {}", self.ballot(*promised))
            }
            RegisterReply::Voted { promised, newer: Some(state) }
            | RegisterReply::VotedWithoutRoom { promised, newer: Some(state), .. } => {
                format!("promised {}, holds {}", self.ballot(*promised), self.encoded(state))
            }
        }
    }
}
