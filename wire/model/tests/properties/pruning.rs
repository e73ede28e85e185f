//! I-621: pruning a context changes no live version, and merging remains a join.
//!
//! Each history runs twice. In one run no replica prunes, and in the other those of this release do. Replicas
//! of release 0.6.0 never prune, and their counters are not timed.

use anser_model::context::{TIMED_COUNTER_MIN, next_counter};
use anser_model::state::{Supersedes, VersionBody, Write};
use anser_model::{DotAuthor, Hlc, InstanceId, KeyState, NodeId, RequestId, Token};
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeSet;

const REPLICAS: usize = 3;
const START_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Debug)]
enum Op {
    /// The client keeps the token of a read.
    Read,
    /// The client keeps the token of a receipt for one of the live versions.
    Receipt(Index),
    /// A write with this context, from a clock that lags by some milliseconds.
    Put(Claim, u64),
    /// A write that added a sibling is repeated through another gateway, with a later timestamp.
    Repeat(Index),
    /// The replica receives the current state of another, or any earlier state.
    Merge(Index),
    Replay(Index),
    /// The replica restarts with this release.
    Restart,
}

#[derive(Clone, Debug)]
enum Claim {
    Token(Index),
    Blind,
    Sibling,
}

/// Operations, each with its replica. `receipts` and `repeats` are the weights of those kinds.
fn ops(receipts: u32, repeats: u32) -> impl Strategy<Value = Vec<(usize, Op)>> {
    let index = any::<Index>;
    let claim = prop_oneof![index().prop_map(Claim::Token), Just(Claim::Blind), Just(Claim::Sibling)];
    let mut kinds = vec![
        (3, Just(Op::Read).boxed()),
        (receipts, index().prop_map(Op::Receipt).boxed()),
        (6, (claim, 0..6_u64).prop_map(|(claim, lag_ms)| Op::Put(claim, lag_ms)).boxed()),
        (repeats, index().prop_map(Op::Repeat).boxed()),
        (4, index().prop_map(Op::Merge).boxed()),
        (2, index().prop_map(Op::Replay).boxed()),
        (2, Just(Op::Restart).boxed()),
    ];
    kinds.retain(|(weight, _)| *weight > 0);
    prop::collection::vec((0..REPLICAS, prop::strategy::Union::new_weighted(kinds)), 1..60)
}

/// A value in both runs.
#[derive(Clone, Debug, Default)]
struct Twins<T> {
    unpruned: T,
    pruned: T,
}

struct Replica {
    states: Twins<KeyState>,
    author: DotAuthor,
    counter: u64,
}

#[derive(Default)]
struct History {
    replicas: Vec<Replica>,
    tokens: Vec<Twins<Supersedes>>,
    siblings: Vec<RequestId>,
    repeated: BTreeSet<RequestId>,
    /// The states of the changed replica after each step.
    snapshots: Vec<Twins<KeyState>>,
}

impl History {
    /// The first `old` replicas start with release 0.6.0.
    fn run(old: usize, ops: &[(usize, Op)]) -> History {
        let replica = |number: usize| Replica {
            states: Twins::default(),
            author: DotAuthor { node: NodeId([number as u8; 16]), life: InstanceId(0) },
            counter: if number < old { 0 } else { TIMED_COUNTER_MIN },
        };
        let mut history = History { replicas: (0..REPLICAS).map(replica).collect(), ..History::default() };
        history.snapshots.push(Twins::default());
        history.step(0, &Op::Read);
        ops.iter().for_each(|(at, op)| history.step(*at, op));
        history
    }

    fn step(&mut self, at: usize, op: &Op) {
        let seq = self.snapshots.len() as u64;
        let now = Hlc::from_ms(START_MS + seq);
        let states = self.replicas[at].states.clone();
        let both = |seen: Supersedes| Twins { unpruned: seen.clone(), pruned: seen };
        let tokens = |of: &dyn Fn(&KeyState) -> Token| Twins {
            unpruned: of(&states.unpruned).into_supersedes(),
            pruned: of(&states.pruned).into_supersedes(),
        };
        match op {
            Op::Read => self.tokens.push(tokens(&Token::of)),
            Op::Receipt(version) if !states.unpruned.live().is_empty() => {
                let (rid, _) = version.get(states.unpruned.live());
                self.tokens.push(tokens(&|state| Token::of_write(state, rid)));
            }
            Op::Put(claim, lag_ms) => {
                let rid = RequestId { writer: 5, seq };
                let lagging = Hlc::from_ms(now.ms() - lag_ms);
                match claim {
                    // The write must follow everything in its token.
                    Claim::Token(token) => self.mint(at, rid, now, token.get(&self.tokens).clone()),
                    Claim::Blind => self.mint(at, rid, lagging, both(Supersedes::Older)),
                    Claim::Sibling => {
                        self.siblings.push(rid);
                        self.mint(at, rid, lagging, both(Supersedes::Nothing));
                    }
                }
            }
            Op::Repeat(write) if !self.siblings.is_empty() => {
                let rid = *write.get(&self.siblings);
                self.repeated.insert(rid);
                self.mint(at, rid, now, both(Supersedes::Nothing));
            }
            Op::Receipt(_) | Op::Repeat(_) => {}
            Op::Merge(from) => self.deliver(from.get(&self.replicas).states.clone(), at),
            Op::Replay(message) => self.deliver(message.get(&self.snapshots).clone(), at),
            Op::Restart => {
                self.replicas[at].author.life = InstanceId(seq);
                self.replicas[at].counter = TIMED_COUNTER_MIN;
            }
        }
        let replica = &mut self.replicas[at];
        if replica.counter >= TIMED_COUNTER_MIN {
            replica.states.pruned.prune_context();
        }
        assert_eq!(KeyState::decode(&replica.states.pruned.encode()).as_ref(), Ok(&replica.states.pruned));
        self.snapshots.push(replica.states.clone());
    }

    fn mint(&mut self, at: usize, rid: RequestId, issued: Hlc, seen: Twins<Supersedes>) {
        let Replica { states, author, counter } = &mut self.replicas[at];
        *counter = next_counter(*counter, issued);
        for (state, seen) in [(&mut states.unpruned, seen.unpruned), (&mut states.pruned, seen.pruned)] {
            let body = VersionBody::Value(rid.seq.to_string().into());
            let write = Write { rid, issued, expires: None, body, seen, retry: false };
            state.mint(*author, *counter, &write).unwrap();
        }
    }

    fn deliver(&mut self, sent: Twins<KeyState>, to: usize) {
        let states = &mut self.replicas[to].states;
        states.unpruned.merge(&sent.unpruned);
        states.pruned.merge(&sent.pruned);
    }

    /// Lets the replicas exchange their states, and returns the states on which they agree.
    fn converge(&mut self) -> Twins<KeyState> {
        for round in 0..3 * REPLICAS {
            self.deliver(self.replicas[round % REPLICAS].states.clone(), (round + 1) % REPLICAS);
            self.step((round + 1) % REPLICAS, &Op::Read);
        }
        let digests: BTreeSet<u64> = self.replicas.iter().map(|it| it.states.pruned.digest()).collect();
        assert_eq!(digests.len(), 1, "the replicas do not converge");
        self.replicas[0].states.clone()
    }
}

fn live(state: &KeyState) -> BTreeSet<RequestId> {
    state.live().iter().map(|(rid, _)| *rid).collect()
}

fn joined(a: &KeyState, b: &KeyState) -> KeyState {
    let mut joined = a.clone();
    joined.merge(b);
    joined.prune_context();
    joined
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn pruned_replicas_have_the_versions_of_unpruned_ones(old in 0..=REPLICAS, ops in ops(0, 0)) {
        for Twins { unpruned, pruned } in History::run(old, &ops).snapshots {
            prop_assert_eq!(pruned.live(), unpruned.live());
            prop_assert_eq!(pruned.digest(), unpruned.digest());
            prop_assert_eq!(joined(&pruned, &pruned), joined(&unpruned, &unpruned));
        }
    }

    #[test]
    fn merging_and_pruning_is_a_join(
        old in 0..REPLICAS, ops in ops(2, 0), picks in prop::collection::vec(any::<[Index; 3]>(), 20),
    ) {
        let history = History::run(old, &ops);
        for picks in picks {
            let [a, b, c] = picks.map(|index| &index.get(&history.snapshots).pruned);
            let ab = joined(a, b);
            prop_assert_eq!(&ab, &joined(b, a));
            prop_assert_eq!(joined(&ab, c), joined(a, &joined(b, c)));
            prop_assert_eq!(&joined(&ab, a), &ab);
            prop_assert_eq!(&joined(&ab, &ab), &ab);
        }
    }

    /// A receipt may omit the watermark, so a stale replica can keep an old version for longer.
    #[test]
    fn receipts_lose_no_version_and_leave_no_false_sibling(old in 0..REPLICAS, ops in ops(4, 0)) {
        let mut history = History::run(old, &ops);
        let converged = history.converge();
        prop_assert_eq!(converged.pruned.live(), converged.unpruned.live());
        for Twins { unpruned, pruned } in &history.snapshots {
            prop_assert!(live(pruned).is_superset(&live(unpruned)));
        }
    }

    /// Only the later copy of a repeated request may remain in one run and not in the other.
    #[test]
    fn request_with_two_timestamps_affects_no_other_version(old in 0..REPLICAS, ops in ops(0, 4)) {
        let mut history = History::run(old, &ops);
        history.converge();
        for Twins { unpruned, pruned } in &history.snapshots {
            prop_assert!((&live(pruned) ^ &live(unpruned)).is_subset(&history.repeated));
        }
    }
}
