//! The commands of scenario files.
//!
//! Cluster and output:
//!
//! - `cluster nodes=3 [dcs=1] [memtable=BYTES]` creates a cluster with `nodes` nodes per data centre.
//! - `trace [clients] [nodes] [disks] [facts] [gossip] [Kind…]` selects the traced categories and message
//!   kinds. Without arguments it selects all categories except gossip.
//! - `advance 500ms` advances virtual time.
//! - `replicas KEY` prints a key's replica set, and `show KEY [keyspace=quick]` each replica's state.
//! - `membership` prints each node's view of its peers.
//! - `ring KEYSPACE…` prints the number of replicas per node, and the pending moves.
//!
//! Clients:
//!
//! - `put c1 KEY VALUE`, `delete c1 KEY` and `get c1 KEY` send a request. Options: `at=n1` (coordinator),
//!   `minter=n2`, `context=T1` or `context=none`, `level=all`, `keyspace=strict`, `timeout=300ms`. The value
//!   `x*3000` repeats `x` 3000 times.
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
//!
//! Operator requests, sent to the first node named:
//!
//! - `change n1 drain=n4 keep=n3 remove=n2` drains a node, cancels a drain, or decommissions a node.
//! - `change n1 remove-dead=n4` removes a node immediately, without moving its replicas first.
//! - `change n1 without=n3,n4` abandons nodes permanently, even if they hold the voting majority.
//! - `keyspace n1 NAME dc1=2` creates a keyspace.

use super::client::Extras;
use super::network::{Held, Wire};
use super::{CLIENTS, COMMAND_US, KEYS_MAX, Stage, Telling};
use crate::disk::{Stays, Turn};
use crate::faults::Undo;
use crate::oracle::Copies;
use crate::schedule::MS;
use crate::world::Job;
use crate::world::node::{COORDINATOR, MEMBERSHIP, replica_actor};
use anser_model::ring::MemberChange;
use anser_model::{Body as Value, Key};
use anser_proto::client::ContextArg;
use anser_storage::StoreKey;
use std::mem::take;

/// Runs one command and returns its output.
pub(super) fn run(stage: &mut Option<Stage>, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    let (plain, named): (Vec<&str>, Vec<&str>) = words.iter().copied().partition(|word| !word.contains('='));
    let done = match (plain.as_slice(), stage) {
        (["cluster"], stage) => cluster(&named).map(|new| *stage = Some(new)).map(|()| Vec::new()),
        (_, None) => Err("the first command must be `cluster`".to_owned()),
        ([verb, rest @ ..], Some(stage)) => stage.run(verb, rest, &named),
        ([], Some(_)) => Err("no command".to_owned()),
    };
    match done {
        Ok(lines) if lines.is_empty() => "ok".to_owned(),
        Ok(lines) => lines.join("\n"),
        Err(why) => format!("error: {why}"),
    }
}

fn cluster(named: &[&str]) -> Result<Stage, String> {
    let (mut dcs, mut nodes, mut memtable) = (1, 3, None);
    for word in named {
        match word.split_once('=') {
            Some(("dcs", count)) => dcs = number(count)?,
            Some(("nodes", count)) => nodes = number(count)?,
            Some(("memtable", bytes)) => memtable = Some(number(bytes)?),
            _ => return Err(format!("unknown argument {word}")),
        }
    }
    Ok(Stage::new(dcs, nodes, memtable))
}

fn number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("invalid number {text}"))
}

fn ms(text: &str) -> Result<u64, String> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let count: u64 = digits.parse().map_err(|_| format!("invalid duration {text}"))?;
    match unit {
        "ms" => Ok(count),
        "s" => Ok(count * 1000),
        _ => Err(format!("invalid duration {text}")),
    }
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

fn value(text: &str) -> Value {
    let repeated = text.split_once('*').and_then(|(what, count)| Some(what.repeat(count.parse().ok()?)));
    Value::Value(repeated.unwrap_or_else(|| text.to_owned()).into())
}

impl Stage {
    fn run(&mut self, verb: &str, plain: &[&str], named: &[&str]) -> Result<Vec<String>, String> {
        let mut us = COMMAND_US;
        match (verb, plain) {
            ("trace", telling) => self.set_telling(telling)?,
            ("put", [c, key_text, text]) => {
                self.put(client(c)?, key(key_text)?, value(text), self.extras(named)?)?;
            }
            ("delete", [c, key_text]) => {
                self.put(client(c)?, key(key_text)?, Value::Tombstone, self.extras(named)?)?;
            }
            ("get", [c, key_text]) => self.get(client(c)?, key(key_text)?, &self.extras(named)?)?,
            ("retry", [c]) => self.retry(client(c)?, &self.extras(named)?)?,
            ("hold", [a, "<->", b]) => {
                for way in [[*a, "->", *b], [*b, "->", *a]] {
                    let wire = self.wire(&way)?;
                    self.handle_held(verb, wire)?;
                }
            }
            ("hold" | "release" | "deliver" | "drop" | "duplicate" | "reverse" | "held", wire) => {
                let wire = self.wire(wire)?;
                self.handle_held(verb, wire)?;
            }
            ("cut" | "heal", ends) => self.cut(verb == "cut", ends)?,
            ("disk" | "sstables", ["stall", nodes @ ..]) => self.slow_disks(verb, nodes)?,
            ("disk" | "sstables", ["resume", nodes @ ..]) => self.speed_disks(nodes)?,
            ("sync" | "sstable-step", nodes @ [_, ..]) => self.end_disks_turns(verb, nodes)?,
            ("crash" | "start" | "pause" | "resume", nodes @ [_, ..]) => {
                for node in nodes {
                    self.handle_process(verb, self.node(node)?, named)?;
                }
            }
            ("panic", [actor, rest @ ..]) => self.panic(actor, rest)?,
            ("change", [at]) => self.change_members(self.node(at)?, named)?,
            ("keyspace", [at, name]) => self.create_keyspace(self.node(at)?, name, named)?,
            ("ring", keyspaces) => self.print_ring(keyspaces),
            ("advance", [text]) => {
                us = ms(text)? * MS;
                self.since = Some(self.world.now());
            }
            ("replicas", [text]) => self.tell_where(text)?,
            ("show", [text]) => self.show(text, named)?,
            ("membership", []) => self.tell_beliefs(),
            _ => return Err("no such command".to_owned()),
        }
        self.hear();
        self.pass(us);
        self.since = None;
        Ok(take(&mut self.lines))
    }

    fn node(&self, name: &str) -> Result<usize, String> {
        self.names.place(name).ok_or(format!("unknown node {name}"))
    }

    fn change_members(&mut self, at: usize, named: &[&str]) -> Result<(), String> {
        if let [word] = named
            && let Some(names) = word.strip_prefix("without=")
        {
            let without = names.split(',').map(|name| self.node(name)).collect::<Result<Vec<_>, _>>()?;
            self.world.ask_to_give_up(at, &without);
            return Ok(());
        }
        let change = |word: &&str| match word.split_once('=') {
            Some(("drain", name)) => Ok((self.node(name)?, MemberChange::Drain)),
            Some(("keep", name)) => Ok((self.node(name)?, MemberChange::Keep)),
            Some(("remove", name)) => Ok((self.node(name)?, MemberChange::Remove)),
            Some(("remove-dead", name)) => Ok((self.node(name)?, MemberChange::RemoveDead)),
            _ => Err(format!("unknown argument {word}")),
        };
        let changes = named.iter().map(change).collect::<Result<Vec<_>, String>>()?;
        self.world.ask_for_members(at, changes);
        Ok(())
    }

    fn extras(&self, named: &[&str]) -> Result<Extras, String> {
        let mut extras = Extras::default();
        for word in named {
            match word.split_once('=') {
                Some(("at", name)) => extras.at = Some(self.node(name)?),
                Some(("minter", name)) => extras.minter = Some(self.node(name)?),
                Some(("level", level)) => {
                    extras.level =
                        Some(level.parse().map_err(|_| format!("invalid consistency level {level}"))?);
                }
                Some(("keyspace", name)) => extras.keyspace = Some(name.to_owned()),
                Some(("timeout", time)) => extras.within_ms = Some(ms(time)?),
                Some(("context", "none")) => extras.context = Some(ContextArg::Sibling),
                Some(("context", name)) => {
                    let token = self.names.token_named(name).ok_or(format!("unknown context {name}"))?;
                    extras.context = Some(ContextArg::Token(token.to_owned()));
                }
                _ => return Err(format!("unknown argument {word}")),
            }
        }
        Ok(extras)
    }

    fn set_telling(&mut self, telling: &[&str]) -> Result<(), String> {
        let usual = ["clients", "nodes", "disks", "facts"];
        let telling = if telling.is_empty() { &usual } else { telling };
        self.telling.clear();
        self.kinds.clear();
        for word in telling {
            self.telling.insert(match *word {
                "clients" => Telling::Clients,
                "nodes" => Telling::Nodes,
                "disks" => Telling::Disks,
                "facts" => Telling::Facts,
                "gossip" => Telling::Gossip,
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
        let clients = client(name).map(|c| self.world.nodes.len() + c);
        self.node(name).or(clients).map(Some).map_err(|_| format!("unknown node or client {name}"))
    }

    fn wire(&self, words: &[&str]) -> Result<Wire, String> {
        let kind = |words: &[&str]| words.first().map(|kind| (*kind).to_owned());
        match words {
            [from, "->", to, rest @ ..] if rest.len() < 2 => {
                Ok(Wire { from: self.end(from)?, to: self.end(to)?, kind: kind(rest) })
            }
            rest if rest.len() < 2 => Ok(Wire { from: None, to: None, kind: kind(rest) }),
            _ => Err("expected a filter such as: n1 -> n2 Kind".to_owned()),
        }
    }

    fn handle_held(&mut self, verb: &str, wire: Wire) -> Result<(), String> {
        if verb == "hold" {
            self.wires.push(wire);
            return Ok(());
        }
        if verb == "held" {
            self.lines.extend(self.held.iter().map(|held| held.text.clone()));
            return Ok(());
        }
        if verb == "release" {
            let is_all = wire == Wire::default();
            self.wires.retain(|held| !is_all && *held != wire);
            for held in if is_all { take(&mut self.held) } else { self.take_held(&wire) } {
                self.deliver(&held);
            }
            return Ok(());
        }
        let mut meant: Vec<Held> = self.take_held(&wire);
        if meant.is_empty() {
            return Err("no such message is held".to_owned());
        }
        if verb == "reverse" {
            meant.reverse();
        }
        for held in &meant {
            if verb == "drop" { self.lines.push(format!("x {}", held.text)) } else { self.deliver(held) }
        }
        if verb == "duplicate" {
            self.held.extend(meant);
        }
        Ok(())
    }

    fn cut(&mut self, cut: bool, ends: &[&str]) -> Result<(), String> {
        let nodes = self.names.nodes();
        let mut ways = Vec::new();
        match ends {
            [a, "->", b] => ways.push((self.node(a)?, self.node(b)?)),
            [a] => {
                let a = self.node(a)?;
                ways.extend(nodes.iter().filter(|b| **b != a).flat_map(|b| [(a, *b), (*b, a)]));
            }
            sides if sides.contains(&"|") => {
                let mut sides = sides.split(|word| *word == "|");
                let (left, right) = (sides.next().unwrap_or(&[]), sides.next().unwrap_or(&[]));
                for a in left {
                    for b in right {
                        let (a, b) = (self.node(a)?, self.node(b)?);
                        ways.extend([(a, b), (b, a)]);
                    }
                }
            }
            [] if !cut => {
                ways.extend(nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b))));
            }
            _ => return Err("expected one of: n1, n1 -> n2, n1 n2 | n3".to_owned()),
        }
        for (from, to) in ways {
            if cut != self.world.network.is_cut(from, to) {
                self.world.network.cut(from, to, cut);
            }
        }
        Ok(())
    }

    fn slow_disks(&mut self, verb: &str, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let n = self.node(node)?;
            let slow = if verb == "disk" { &[Turn::Commit, Turn::Tables][..] } else { &[Turn::Tables] };
            self.slow_turns.extend(slow.iter().map(|turn| (n, *turn)));
        }
        Ok(())
    }

    fn speed_disks(&mut self, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let n = self.node(node)?;
            self.slow_turns.retain(|(slow, _)| *slow != n);
            self.end_turns(n, |_| true);
        }
        Ok(())
    }

    fn end_disks_turns(&mut self, verb: &str, nodes: &[&str]) -> Result<(), String> {
        for node in nodes {
            let meant = if verb == "sync" { Turn::Commit } else { Turn::Tables };
            let n = self.node(node)?;
            if !self.end_turns(n, |turn| turn == meant) {
                return Err(format!("the disk of {node} has no such stalled task"));
            }
        }
        Ok(())
    }

    /// Completes the matching stalled tasks of node `n`'s disk. Returns whether there were any.
    fn end_turns(&mut self, n: usize, meant: impl Fn(Turn) -> bool) -> bool {
        let turns = self.take_turns(n, meant);
        let some = !turns.is_empty();
        for (node, boot, turn) in turns {
            self.let_happen(Job::Disk { node, boot, turn });
        }
        some
    }

    fn take_turns(&mut self, n: usize, meant: impl Fn(Turn) -> bool) -> Vec<(usize, u32, Turn)> {
        let turns = take(&mut self.turns).into_iter();
        let (meant, others) = turns.partition(|(node, _, turn)| *node == n && meant(*turn));
        self.turns = others;
        meant
    }

    fn handle_process(&mut self, verb: &str, n: usize, named: &[&str]) -> Result<(), String> {
        match verb {
            "crash" => {
                let stays = match named {
                    [] => Stays::Nothing,
                    ["keep=all"] => Stays::All,
                    ["directory=lost"] => Stays::Nothing,
                    _ => return Err("expected no argument, keep=all or directory=lost".to_owned()),
                };
                self.world.kill_leaving(n, stays);
                self.copies[n].crash();
                (0..KEYS_MAX).for_each(|slot| self.copies[n].remember(slot));
                self.take_turns(n, |_| true);
                if named == ["directory=lost"] {
                    self.world.lose_directory(n);
                    self.copies[n] = Copies::new(KEYS_MAX);
                }
            }
            "start" => self.world.start_after(n, 0),
            "pause" => self.world.nodes[n].paused = true,
            _ => self.world.undo(Undo::Pause(n)),
        }
        Ok(())
    }

    fn panic(&mut self, actor: &str, rest: &[&str]) -> Result<(), String> {
        let (node, role) = actor.split_once('.').ok_or("expected NODE.ACTOR")?;
        let n = self.node(node)?;
        let place = match (role, rest) {
            ("membership", []) => MEMBERSHIP,
            ("coordinator", []) => COORDINATOR,
            ("replica", [text]) => replica_actor(self.locate(None, &key(text)?)?.partition.0),
            _ => return Err("expected one of: n1.membership, n1.coordinator, n1.replica KEY".to_owned()),
        };
        let cells = &mut self.world.nodes[n].cells;
        cells.get_mut(place).ok_or("the node is down")?.panics = true;
        Ok(())
    }

    fn tell_where(&mut self, text: &str) -> Result<(), String> {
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
        let slot = self.slot(StoreKey::of(&self.world.truth.record, found.id, &key).as_bytes());
        for n in self.names.nodes().into_iter().filter(|n| found.replicas.contains(n)) {
            let (durable, memory) =
                (self.copies[n].durable(slot).clone(), self.copies[n].memory(slot).clone());
            let state = self.names.state(&durable);
            let more = match self.world.nodes[n].up {
                false => ", down".to_owned(),
                true if memory != durable => format!(", in memory {}", self.names.state(&memory)),
                true => String::new(),
            };
            let node = self.names.node(n);
            self.lines.push(format!("{node} {state}{more}"));
        }
        Ok(())
    }

    fn tell_beliefs(&mut self) {
        for n in self.names.nodes().into_iter().filter(|n| self.world.nodes[*n].up) {
            let Some(peers) = self.beliefs.get(&n) else { continue };
            let mut words: Vec<String> = peers
                .iter()
                .map(|(id, peer)| format!("{} {} {}", self.names.id(id), peer.state.name(), peer.incarnation))
                .collect();
            words.sort();
            self.lines.push(format!("{}: {}", self.names.node(n), words.join(", ")));
        }
    }
}
