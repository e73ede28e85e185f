//! The commands of scenario files.
//!
//! Cluster and output:
//!
//! - `cluster nodes=3 [dcs=1] [memtable=BYTES]` creates a cluster with `nodes` nodes per data centre.
//!   `linearizable=3` adds a [register](super::registers) with three replicas, and `gc=on` starts
//!   tombstone GC. `types=on` adds a [typed key](super::types). `indirect=lost` drops the probes around a
//!   cut link, so that a silent proposer gets a rival instead of a detour. `spares=1` adds a running node
//!   that is no member.
//! - `trace [clients] [nodes] [disks] [facts] [gossip] [Kind…]` selects the traced categories and message
//!   kinds. Without arguments it selects all categories except gossip.
//! - `advance 500ms` advances virtual time.
//! - `replicas KEY` prints a key's replica set, and `show KEY [keyspace=quick]` each replica's state.
//! - `proposers` prints the replicas of the register or the typed key, in their order of preference.
//! - `membership` prints each node's view of its peers.
//! - `ring KEYSPACE…` prints the number of replicas per node, and the pending moves.
//!
//! Clients:
//!
//! - `put c1 KEY VALUE`, `delete c1 KEY` and `get c1 KEY` send a request. Options: `at=n1` (coordinator),
//!   `minter=n2`, `context=T1` or `context=none`, `level=all`, `keyspace=strict`, `timeout=300ms`. The value
//!   `x*3000` repeats `x` 3000 times.
//! - `execute c1 get`, `execute c1 put 7`, `execute c1 delete` and `execute c1 increment` send a command for
//!   the register. Further options: `if=absent`, `if=present` or `if=r1`, `ttl=500ms`, `times=200`, and
//!   `behind=1s` for a client with a slow clock.
//! - `queue c1 pop` uses the register as a [job queue](super::queues), which has further commands.
//! - `update c1 sadd x, expire 500ms` sends one request for the typed key, with the options of `put`.
//! - `retry c1 [at=n2]` repeats the client's last write.
//!
//! Network, where FILTER is `[n1 -> n2] [Kind]`, and `*` matches any endpoint:
//!
//! - `hold FILTER` and `hold n1 <-> n2` intercept matching messages from now on. `held` lists them.
//! - `release [FILTER]` removes that filter, or all filters, and delivers the matching held messages.
//! - `deliver FILTER` and `drop FILTER` deliver or discard held messages. `duplicate FILTER` delivers them
//!   and keeps them held. `reverse FILTER` delivers them newest first.
//! - `cut n1 -> n2`, `cut n1` and `cut n1 n2 | n3` cut one direction, isolate a node or partition the
//!   network. `heal` restores all links.
//!
//! Disks and processes:
//!
//! - `disk stall n1 n2` stalls syncs and SSTable work, `sstables stall n1` only the latter. `disk resume n1`
//!   ends either stall.
//! - `sync n1` completes one stalled sync, and `sstable-step n1` one stalled step of SSTable work.
//! - `crash n1 n2` kills processes and discards unsynced data. `keep=all` keeps that data, and
//!   `directory=lost` discards the entire data directory.
//! - `start n1`, `pause n1` and `resume n1` start, suspend and continue a process.
//! - `panic n1.coordinator`, `panic n1.membership` and `panic n1.replica KEY` make the actor's next step
//!   panic.
//! - `space low n1 n2` and `space enough n1` report a level of disk space.
//! - `corrupt n1` reports the SSTables that hold the register or the typed key as corrupt.
//! - `clock n1 ahead 500ms` and `clock n1 behind 500ms` set an error of a wall clock that stays uncorrected.
//!   `jump n1 ahead 60s` and `jump n1 behind 60s` set that of a system clock.
//!
//! Operator requests, sent to the first node named:
//!
//! - `change n1 join=n4` gives a spare node the addresses of the members, and adds it.
//! - `change n1 drain=n4 keep=n3 remove=n2` drains a node, cancels a drain, or decommissions a node.
//! - `change n1 remove-dead=n4` removes a node immediately, without moving its replicas first.
//! - `change n1 without=n3,n4` abandons nodes permanently, even if they hold the voting majority.
//! - `keyspace n1 NAME dc1=2` creates a keyspace.

use super::client::RequestOptions;
use super::network::{Filter, HeldMessage};
use super::{CLIENTS, COMMAND_US, Category, ClusterOptions, KEYS_MAX, Scenario, ms};
use crate::actor::{COORDINATOR, MEMBERSHIP, replica_actor};
use crate::disk::{CrashKeeps, DiskTask};
use crate::job::{Job, Undo};
use crate::kernel::MS;
use crate::oracle::NodeStore;
use anser_model::{Key, VersionBody};
use anser_proto::client::ContextArg;
use anser_storage::StoreKey;
use std::mem::take;

/// Runs one command and returns its output.
pub(super) fn run(scenario: &mut Option<Scenario>, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    let (plain, named): (Vec<&str>, Vec<&str>) = words.iter().copied().partition(|word| !word.contains('='));
    let done = match (plain.as_slice(), scenario) {
        (["cluster"], scenario) => cluster(&named).map(|new| *scenario = Some(new)).map(|()| Vec::new()),
        (_, None) => Err("the first command must be `cluster`".to_owned()),
        ([verb, rest @ ..], Some(scenario)) => scenario.run(verb, rest, &named),
        ([], Some(_)) => Err("no command".to_owned()),
    };
    match done {
        Ok(lines) if lines.is_empty() => "ok".to_owned(),
        Ok(lines) => lines.join("\n"),
        Err(why) => format!("error: {why}"),
    }
}

fn cluster(named: &[&str]) -> Result<Scenario, String> {
    let mut options = ClusterOptions { dcs: 1, nodes_per_dc: 3, ..ClusterOptions::default() };
    for word in named {
        match word.split_once('=') {
            Some(("dcs", count)) => options.dcs = number(count)?,
            Some(("nodes", count)) => options.nodes_per_dc = number(count)?,
            Some(("spares", count)) => options.spares = number(count)?,
            Some(("memtable", bytes)) => options.memtable_bytes = Some(number(bytes)?),
            Some(("linearizable", replicas)) => options.linearizable = Some(number(replicas)?),
            Some(("gc", "on")) => options.has_gc = true,
            Some(("types", "on")) => options.has_types = true,
            Some(("indirect", "lost")) => options.loses_indirect = true,
            _ => return Err(format!("unknown argument {word}")),
        }
    }
    Ok(Scenario::new(&options))
}

fn number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("invalid number {text}"))
}

fn key(text: &str) -> Result<Key, String> {
    Key::new(text.to_owned()).map_err(|error| error.to_string())
}

fn client(name: &str) -> Result<usize, String> {
    let number = name.strip_prefix('c').and_then(|number| number.parse::<usize>().ok());
    number
        .filter(|number| (1..=CLIENTS).contains(number))
        .map(|n| n - 1)
        .ok_or(format!("unknown client {name}"))
}

fn value(text: &str) -> VersionBody {
    let repeated = text.split_once('*').and_then(|(text, count)| Some(text.repeat(count.parse().ok()?)));
    VersionBody::Value(repeated.unwrap_or_else(|| text.to_owned()).into())
}

impl Scenario {
    fn run(&mut self, verb: &str, plain: &[&str], named: &[&str]) -> Result<Vec<String>, String> {
        let mut us = COMMAND_US;
        match (verb, plain) {
            ("trace", categories) => self.set_trace(categories)?,
            ("put", [c, key_text, text]) => {
                self.put(client(c)?, key(key_text)?, value(text), self.options(named)?)?;
            }
            ("delete", [c, key_text]) => {
                self.put(client(c)?, key(key_text)?, VersionBody::Tombstone, self.options(named)?)?;
            }
            ("get", [c, key_text]) => self.get(client(c)?, key(key_text)?, &self.options(named)?)?,
            ("execute", [c, words @ ..]) => self.execute(client(c)?, words, &self.options(named)?)?,
            ("update", [c, words @ ..]) => self.update(client(c)?, words, &self.options(named)?)?,
            ("queue", [c, words @ ..]) => self.use_queue(client(c)?, words, &self.options(named)?)?,
            ("space", [level, nodes @ ..]) => self.report_space(level, nodes)?,
            ("retry", [c]) => self.retry(client(c)?, &self.options(named)?)?,
            ("hold", [a, "<->", b]) => {
                for link in [[*a, "->", *b], [*b, "->", *a]] {
                    let filter = self.filter(&link)?;
                    self.handle_held(verb, filter)?;
                }
            }
            ("hold" | "release" | "deliver" | "drop" | "duplicate" | "reverse" | "held", filter) => {
                let filter = self.filter(filter)?;
                self.handle_held(verb, filter)?;
            }
            ("cut" | "heal", ends) => self.cut(verb == "cut", ends)?,
            ("disk" | "sstables", ["stall", nodes @ ..]) => self.stall_disks(verb, nodes)?,
            ("disk" | "sstables", ["resume", nodes @ ..]) => self.resume_disks(nodes)?,
            ("sync" | "sstable-step", nodes @ [_, ..]) => self.complete_stalled(verb, nodes)?,
            ("crash" | "start" | "pause" | "resume", nodes @ [_, ..]) => {
                for node in nodes {
                    self.handle_process(verb, self.node(node)?, named)?;
                }
            }
            ("panic", [actor, rest @ ..]) => self.panic(actor, rest)?,
            ("corrupt", [node]) => self.corrupt_register(self.node(node)?)?,
            ("clock" | "jump", [node, direction @ ("ahead" | "behind"), text]) => {
                let error_ms = ms(text)?.cast_signed() * if *direction == "ahead" { 1 } else { -1 };
                self.set_clock(self.node(node)?, error_ms, verb == "jump");
            }
            ("change", [at]) => self.change_members(self.node(at)?, named)?,
            ("keyspace", [at, name]) => self.create_keyspace(self.node(at)?, name, named)?,
            ("ring", keyspaces) => self.print_ring(keyspaces),
            ("advance", [text]) => {
                us = ms(text)? * MS;
                self.since = Some(self.world.cluster.now());
            }
            ("replicas", [text]) => self.print_replicas(text)?,
            ("proposers", []) => self.print_proposers()?,
            ("show", [text]) => self.show(text, named)?,
            ("membership", []) => self.print_membership(),
            _ => return Err("no such command".to_owned()),
        }
        self.trace_events();
        self.advance(us);
        self.since = None;
        Ok(take(&mut self.lines))
    }

    pub(super) fn node(&self, name: &str) -> Result<usize, String> {
        self.names.index(name).ok_or(format!("unknown node {name}"))
    }

    fn options(&self, named: &[&str]) -> Result<RequestOptions, String> {
        let mut options = RequestOptions::default();
        for word in named {
            match word.split_once('=') {
                Some(("at", name)) => options.at = Some(self.node(name)?),
                Some(("minter", name)) => options.minter = Some(self.node(name)?),
                Some(("level", level)) => {
                    options.level =
                        Some(level.parse().map_err(|_| format!("invalid consistency level {level}"))?);
                }
                Some(("keyspace", name)) => options.keyspace = Some(name.to_owned()),
                Some(("timeout", time)) => options.timeout_ms = Some(ms(time)?),
                Some(("if", name)) => {
                    options.condition = Some(self.names.condition_named(name).ok_or("unknown condition")?);
                }
                Some(("ttl", time)) => options.ttl_ms = Some(ms(time)?),
                Some(("behind", time)) => options.behind_ms = ms(time)?,
                Some(("times", count)) => options.times = Some(number(count)?),
                Some(("context", "none")) => options.context = Some(ContextArg::Sibling),
                Some(("context", name)) => {
                    let token = self.names.token_named(name).ok_or(format!("unknown context {name}"))?;
                    options.context = Some(ContextArg::Token(token.to_owned()));
                }
                _ => return Err(format!("unknown argument {word}")),
            }
        }
        Ok(options)
    }

    fn set_trace(&mut self, categories: &[&str]) -> Result<(), String> {
        let usual = ["clients", "nodes", "disks", "facts"];
        let categories = if categories.is_empty() { &usual } else { categories };
        self.categories.clear();
        self.kinds.clear();
        for word in categories {
            self.categories.insert(match *word {
                "clients" => Category::Clients,
                "nodes" => Category::Nodes,
                "disks" => Category::Disks,
                "facts" => Category::Facts,
                "gossip" => Category::Gossip,
                kind if kind.starts_with(char::is_uppercase) => {
                    self.kinds.insert(kind.to_owned());
                    continue;
                }
                other => return Err(format!("unknown trace category {other}")),
            });
        }
        Ok(())
    }

    /// Resolves a name to an endpoint index, in which clients follow nodes. `*` yields `None`.
    fn end(&self, name: &str) -> Result<Option<usize>, String> {
        if name == "*" {
            return Ok(None);
        }
        let clients = client(name).map(|c| self.world.cluster.nodes.len() + c);
        self.node(name).or(clients).map(Some).map_err(|_| format!("unknown node or client {name}"))
    }

    fn filter(&self, words: &[&str]) -> Result<Filter, String> {
        let kind = |words: &[&str]| words.first().map(|kind| (*kind).to_owned());
        match words {
            [from, "->", to, rest @ ..] if rest.len() < 2 => {
                Ok(Filter { from: self.end(from)?, to: self.end(to)?, kind: kind(rest) })
            }
            rest if rest.len() < 2 => Ok(Filter { from: None, to: None, kind: kind(rest) }),
            _ => Err("expected a filter such as: n1 -> n2 Kind".to_owned()),
        }
    }

    fn handle_held(&mut self, verb: &str, filter: Filter) -> Result<(), String> {
        if verb == "hold" {
            self.filters.push(filter);
            return Ok(());
        }
        if verb == "held" {
            self.lines.extend(self.held.iter().map(|held| held.text.clone()));
            return Ok(());
        }
        if verb == "release" {
            let is_all = filter == Filter::default();
            self.filters.retain(|held| !is_all && *held != filter);
            for held in if is_all { take(&mut self.held) } else { self.take_held(&filter) } {
                self.deliver(&held);
            }
            return Ok(());
        }
        let mut selected: Vec<HeldMessage> = self.take_held(&filter);
        if selected.is_empty() {
            return Err("no such message is held".to_owned());
        }
        if verb == "reverse" {
            selected.reverse();
        }
        for held in &selected {
            if verb == "drop" { self.lines.push(format!("x {}", held.text)) } else { self.deliver(held) }
        }
        if verb == "duplicate" {
            self.held.extend(selected);
        }
        Ok(())
    }

    fn cut(&mut self, cut: bool, ends: &[&str]) -> Result<(), String> {
        let nodes = self.names.nodes();
        let mut links = Vec::new();
        match ends {
            [a, "->", b] => links.push((self.node(a)?, self.node(b)?)),
            [a] => {
                let a = self.node(a)?;
                links.extend(nodes.iter().filter(|b| **b != a).flat_map(|b| [(a, *b), (*b, a)]));
            }
            sides if sides.contains(&"|") => {
                let mut sides = sides.split(|word| *word == "|");
                let left = sides.next().unwrap_or(&[]);
                let right = sides.next().unwrap_or(&[]);
                for a in left {
                    for b in right {
                        let a = self.node(a)?;
                        let b = self.node(b)?;
                        links.extend([(a, b), (b, a)]);
                    }
                }
            }
            [] if !cut => {
                links.extend(nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b))));
            }
            _ => return Err("expected one of: n1, n1 -> n2, n1 n2 | n3".to_owned()),
        }
        for (from, to) in links {
            if cut != self.world.cluster.network.is_cut(from, to) {
                self.world.cluster.network.cut(from, to, cut);
            }
        }
        Ok(())
    }

    fn stall_disks(&mut self, verb: &str, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let n = self.node(node)?;
            let slow =
                if verb == "disk" { &[DiskTask::Commit, DiskTask::Tables][..] } else { &[DiskTask::Tables] };
            self.stalled.extend(slow.iter().map(|task| (n, *task)));
        }
        Ok(())
    }

    fn resume_disks(&mut self, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let n = self.node(node)?;
            self.stalled.retain(|(slow, _)| *slow != n);
            self.complete_tasks(n, |_| true);
        }
        Ok(())
    }

    fn complete_stalled(&mut self, verb: &str, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let selected = if verb == "sync" { DiskTask::Commit } else { DiskTask::Tables };
            let n = self.node(node)?;
            if !self.complete_tasks(n, |task| task == selected) {
                return Err(format!("the disk of {node} has no such stalled task"));
            }
        }
        Ok(())
    }

    /// Completes the matching stalled tasks of node `n`'s disk. Returns whether there were any.
    fn complete_tasks(&mut self, n: usize, selected: impl Fn(DiskTask) -> bool) -> bool {
        let tasks = self.take_tasks(n, selected);
        let some = !tasks.is_empty();
        for (node, boot, task) in tasks {
            self.run_traced(Job::Disk { node, boot, task });
        }
        some
    }

    fn take_tasks(&mut self, n: usize, selected: impl Fn(DiskTask) -> bool) -> Vec<(usize, u32, DiskTask)> {
        let tasks = take(&mut self.tasks).into_iter();
        let (selected, others) = tasks.partition(|(node, _, task)| *node == n && selected(*task));
        self.tasks = others;
        selected
    }

    fn handle_process(&mut self, verb: &str, n: usize, named: &[&str]) -> Result<(), String> {
        match verb {
            "crash" => {
                let stays = match named {
                    [] => CrashKeeps::Nothing,
                    ["keep=all"] => CrashKeeps::All,
                    ["directory=lost"] => CrashKeeps::Nothing,
                    _ => return Err("expected no argument, keep=all or directory=lost".to_owned()),
                };
                self.world.cluster.kill_keeping(n, stays);
                self.stores[n].crash();
                (0..KEYS_MAX).for_each(|slot| self.stores[n].reset_memory(slot));
                self.take_tasks(n, |_| true);
                if named == ["directory=lost"] {
                    self.world.cluster.lose_directory(n);
                    self.stores[n] = NodeStore::new(KEYS_MAX);
                }
            }
            "start" => self.world.cluster.start_after(n, 0),
            "pause" => self.world.cluster.nodes[n].paused = true,
            _ => self.world.faults.undo(&mut self.world.cluster, Undo::Pause(n)),
        }
        Ok(())
    }

    fn set_clock(&mut self, n: usize, error_ms: i64, is_system_clock: bool) {
        let node = &mut self.world.cluster.nodes[n];
        node.repair_clock();
        match is_system_clock {
            true => node.wall_offset_ms = error_ms,
            false => node.undetected_offset_ms = error_ms,
        }
    }

    fn panic(&mut self, actor: &str, rest: &[&str]) -> Result<(), String> {
        let (node, role) = actor.split_once('.').ok_or("expected NODE.ACTOR")?;
        let n = self.node(node)?;
        let index = match (role, rest) {
            ("membership", []) => MEMBERSHIP,
            ("coordinator", []) => COORDINATOR,
            ("replica", [text]) => replica_actor(self.locate(None, &key(text)?)?.partition.0),
            _ => return Err("expected one of: n1.membership, n1.coordinator, n1.replica KEY".to_owned()),
        };
        let hosts = &mut self.world.cluster.nodes[n].hosts;
        hosts.get_mut(index).ok_or("the node is down")?.panics = true;
        Ok(())
    }

    fn print_replicas(&mut self, text: &str) -> Result<(), String> {
        let found = self.locate(None, &key(text)?)?;
        let mut replicas: Vec<String> = found.replicas.iter().map(|n| self.names.node(*n)).collect();
        replicas.sort();
        self.lines.push(format!("replicas of {text}: {}", replicas.join(" ")));
        Ok(())
    }

    /// Prints each replica's durable state of a key, and its state in memory if that differs.
    fn show(&mut self, text: &str, named: &[&str]) -> Result<(), String> {
        let key = key(text)?;
        let keyspace = named.iter().find_map(|word| word.strip_prefix("keyspace="));
        let found = self.locate(keyspace, &key)?;
        let slot = self.slot(StoreKey::of(&self.world.cluster.oracle.initial, found.id, &key).as_bytes());
        for n in self.names.nodes().into_iter().filter(|n| found.replicas.contains(n)) {
            let durable = self.stores[n].durable(slot).clone();
            let memory = self.stores[n].memory(slot).clone();
            let state = self.names.state(&durable);
            let more = match self.world.cluster.nodes[n].up {
                false => ", down".to_owned(),
                true if memory != durable => format!(", in memory {}", self.names.state(&memory)),
                true => String::new(),
            };
            let node = self.names.node(n);
            self.lines.push(format!("{node} {state}{more}"));
        }
        Ok(())
    }

    fn print_membership(&mut self) {
        for n in self.names.nodes().into_iter().filter(|n| self.world.cluster.nodes[*n].up) {
            let Some(peers) = self.views.get(&n) else { continue };
            let mut words: Vec<String> = peers
                .iter()
                .map(|(id, peer)| format!("{} {} {}", self.names.id(id), peer.state.name(), peer.incarnation))
                .collect();
            words.sort();
            self.lines.push(format!("{}: {}", self.names.node(n), words.join(", ")));
        }
    }
}
