//! Property test: across random operations and crashes, acknowledged writes survive (I-3) and no dot is
//! assigned to two requests (I-1).

use super::*;
use anser_model::Dot;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
enum Action {
    /// A new write, with its key and context.
    Mint(u8, ContextChoice),
    /// A retry of the n-th write.
    Retry(u8),
    /// A version minted by another replica, optionally on top of the key's acknowledged state.
    Store(u8, bool),
    Read(u8, bool),
    Sync,
    ServeDisk,
    ServeOne,
    Crash,
}

#[derive(Clone, Copy, Debug)]
enum ContextChoice {
    Present,
    Nothing,
    LastReturned,
}

fn action() -> impl Strategy<Value = Action> {
    let context = prop_oneof![
        Just(ContextChoice::Present),
        Just(ContextChoice::Nothing),
        Just(ContextChoice::LastReturned)
    ];
    prop_oneof![
        6 => (0..4u8, context).prop_map(|(key, context)| Action::Mint(key, context)),
        2 => any::<u8>().prop_map(Action::Retry),
        2 => (0..4u8, any::<bool>()).prop_map(|(key, all)| Action::Store(key, all)),
        4 => (0..4u8, any::<bool>()).prop_map(|(key, full)| Action::Read(key, full)),
        4 => Just(Action::Sync),
        2 => Just(Action::ServeDisk),
        2 => Just(Action::ServeOne),
        1 => Just(Action::Crash),
    ]
}

/// A request in flight, kept in order to check its reply.
enum PendingRequest {
    Write { key: u8, rid: RequestId },
    Store { key: u8, state: KeyState },
    Read { key: u8 },
}

/// The model, built only from the shard's replies.
#[derive(Default)]
struct Model {
    asked: BTreeMap<u64, PendingRequest>,
    writes: Vec<(u8, Write)>,
    /// The merge of all states reported as durable, which later reads must include.
    acknowledged: BTreeMap<u8, KeyState>,
    /// Minted states that are not durable yet.
    minted: BTreeMap<u64, KeyState>,
    shown: BTreeMap<u8, Bytes>,
    owners: BTreeMap<Dot, RequestId>,
    elsewhere: u64,
}

impl Model {
    fn on_replies(&mut self, answers: Vec<Answer>) {
        for (seq, body) in answers {
            match body {
                Body::Replicated(ReplicaReply::Minted { state, .. }) => {
                    let decoded = self.check(&state);
                    let Some(PendingRequest::Write { key, rid }) = self.asked.get(&seq) else { panic!() };
                    assert!(decoded.knows(rid));
                    self.shown.insert(*key, state);
                    self.minted.insert(seq, decoded);
                }
                Body::Replicated(ReplicaReply::Durable) => {
                    let (key, state) = match self.asked.remove(&seq).unwrap() {
                        PendingRequest::Write { key, .. } => (key, self.minted.remove(&seq).unwrap()),
                        PendingRequest::Store { key, state } => (key, state),
                        PendingRequest::Read { .. } => {
                            panic!("a read is not answered with an acknowledgement")
                        }
                    };
                    self.acknowledged.entry(key).or_default().merge(&state);
                }
                Body::Replicated(ReplicaReply::State { state, .. }) => {
                    let decoded = self.check(&state);
                    let Some(PendingRequest::Read { key }) = self.asked.remove(&seq) else { panic!() };
                    self.acknowledged.entry(key).or_default().merge(&decoded);
                    self.shown.insert(key, state);
                }
                Body::Replicated(ReplicaReply::Digest { .. }) => {
                    self.asked.remove(&seq).unwrap();
                }
                Body::Refused(Refusal::Busy) => {
                    self.asked.remove(&seq).unwrap();
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Decodes a state, and checks that each of its dots belongs to one request only.
    fn check(&mut self, state: &[u8]) -> KeyState {
        let state = KeyState::decode(state).unwrap();
        for (rid, version) in state.live() {
            for dot in &version.dots {
                assert_eq!(self.owners.entry(*dot).or_insert(*rid), rid, "{dot} is assigned to two requests");
            }
        }
        state
    }

    /// Checks that the shard has every acknowledged state: merging one in changes no live version.
    fn audit(&mut self, bench: &mut Bench) {
        for key in 0..4 {
            let (seq, mut answers) = bench.read(&name(key), ReadMode::Full);
            answers.extend(bench.serve_disk());
            answers.extend(bench.sync());
            answers.retain(|(answered, _)| *answered == seq);
            let [(_, Body::Replicated(ReplicaReply::State { state, .. }))] = &answers[..] else {
                panic!("{answers:?}")
            };
            let mut found = self.check(state);
            if let Some(acknowledged) = self.acknowledged.get(&key) {
                let before = found.clone();
                found.merge(acknowledged);
                let live =
                    |state: &KeyState| state.live().iter().map(|(rid, _)| *rid).collect::<BTreeSet<_>>();
                assert_eq!(live(&found), live(&before), "an acknowledged version is lost, or was undone");
                assert!(before.context().covers(acknowledged.context()));
            }
        }
    }
}

fn name(key: u8) -> String {
    format!("key-{key}")
}

fn run(actions: Vec<Action>, memtable_bytes: usize) {
    let mut starts = 1;
    let start = |instance: u64, disk: FakeDisk| {
        let mut config = config(instance);
        config.limits.engine.memtable_bytes = memtable_bytes;
        config.limits.pending_max = 12;
        Bench::warm(config, disk)
    };
    let mut bench = start(starts, FakeDisk::default());
    let mut model = Model::default();
    for action in actions {
        let (_, answers) = match action {
            Action::Mint(key, context) => {
                let seen = match (context, model.shown.get(&key)) {
                    (ContextChoice::Present, _) => Supersedes::Present,
                    (ContextChoice::LastReturned, Some(shown)) => seen(shown),
                    (ContextChoice::Nothing | ContextChoice::LastReturned, _) => Supersedes::Nothing,
                };
                let number = u64::try_from(model.writes.len()).unwrap();
                let write = write(number, &format!("value {number}"), seen);
                model.writes.push((key, write.clone()));
                mint(&mut model, &mut bench, key, write)
            }
            Action::Retry(nth) => {
                let Some(at) = usize::from(nth).checked_rem(model.writes.len()) else { continue };
                let (key, write) = model.writes[at].clone();
                mint(&mut model, &mut bench, key, write)
            }
            Action::Store(key, all) => {
                model.elsewhere += 1;
                let number = 1000 + model.elsewhere;
                let mut state =
                    if all { model.acknowledged.get(&key).cloned() } else { None }.unwrap_or_default();
                state.mint(actor(2, number), 1, &write(number, "elsewhere", Supersedes::Present)).unwrap();
                model.asked.insert(bench.seq + 1, PendingRequest::Store { key, state: state.clone() });
                bench.store(&name(key), &state)
            }
            Action::Read(key, full) => {
                model.asked.insert(bench.seq + 1, PendingRequest::Read { key });
                bench.read(&name(key), if full { ReadMode::Full } else { ReadMode::Digest })
            }
            Action::Sync => (0, bench.sync()),
            Action::ServeDisk => (0, bench.serve_disk()),
            Action::ServeOne => (0, bench.disk.serve_one().map_or(vec![], |feedback| bench.own(feedback))),
            Action::Crash => {
                starts += 1;
                bench.disk.crash();
                let seq = bench.seq;
                bench = start(starts, bench.disk);
                bench.seq = seq;
                model.asked.clear();
                model.minted.clear();
                (0, vec![])
            }
        };
        model.on_replies(answers);
    }
    // Collect the outstanding replies, then cut the power.
    model.on_replies(bench.serve_disk());
    let synced = bench.sync();
    model.on_replies(synced);
    assert!(bench.replica.shard.log.budget.is_unused());
    bench.disk.crash();
    model.audit(&mut start(starts + 1, bench.disk));
}

fn mint(model: &mut Model, bench: &mut Bench, key: u8, write: Write) -> (u64, Vec<Answer>) {
    model.asked.insert(bench.seq + 1, PendingRequest::Write { key, rid: write.rid });
    bench.mint(&name(key), write)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn acknowledged_writes_survive_crashes(
        actions in proptest::collection::vec(action(), 1..120),
        memtable_bytes in prop_oneof![Just(1usize), Just(1500), Just(1 << 20)],
    ) {
        run(actions, memtable_bytes);
    }
}
