//! Consistency levels and quorum arithmetic: the responses that a level requires from a replica set.
//!
//! A level takes the place of Dynamo's R or W. For a given replica set it yields a [`Requirement`], which
//! callers name `need`. With three replicas, `quorum` needs any two of them. With two data centres,
//! `each_quorum` needs a majority from each of two groups.
//!
//! A level counts the key's own replicas. While a replica moves, the current and the next replica set must
//! each meet the level separately: a node in only one of them never counts for the other.

use crate::id::NodeId;
use crate::name::DcName;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// A consistency level.
///
/// A read sees all earlier writes if R + W > N and no fallback node was counted, as in a keyspace with strict
/// quorums. With the default sloppy quorum, a read can be stale during and shortly after an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Level {
    /// A fixed number of replicas, at least 1 (`one`, `two`, `three`, or a number given to `--w` or `--r`).
    Count(u8),
    /// A majority of all replicas.
    Quorum,
    /// Every replica.
    All,
    /// One replica in the coordinator's data centre.
    LocalOne,
    /// A majority of the replicas in the coordinator's data centre.
    LocalQuorum,
    /// A majority in every data centre that has replicas.
    EachQuorum,
}

/// A string that is not the name of a consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown consistency level; use one, two, three, quorum, all, local_one, local_quorum or each_quorum"
)]
pub struct BadLevel;

/// The replica set cannot meet the level even with all replicas up. No replica was contacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsatisfiableLevel {
    /// The level requires more replicas than the key has, or zero.
    #[error("the consistency level requires {asked} replicas, but the keyspace has {there}")]
    Count {
        /// The number of replicas required.
        asked: usize,
        /// The number of replicas of the key.
        there: usize,
    },
    /// The level is local, and the coordinator's data centre has no replica of the key.
    #[error("the coordinator's data centre holds no replica of this keyspace")]
    NoneLocal,
}

/// A replica's node and data centre: all that quorum arithmetic needs to know about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSite {
    /// The replica's node.
    pub node: NodeId,
    /// The node's data centre.
    pub dc: DcName,
}

/// The responses that a consistency level requires: a minimum from each of several groups of nodes. A node
/// that is in two groups counts in both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    groups: Vec<(Vec<NodeId>, usize)>,
    total: usize,
}

impl Level {
    /// The responses that the level requires from `replicas`, for a coordinator in data centre `local`.
    pub fn need(self, replicas: &[ReplicaSite], local: &DcName) -> Result<Requirement, UnsatisfiableLevel> {
        let all = || nodes(replicas.iter());
        let group = match self {
            Level::Count(count) => {
                let all = all();
                let asked = usize::from(count);
                if asked == 0 || asked > all.len() {
                    return Err(UnsatisfiableLevel::Count { asked, there: all.len() });
                }
                (all, asked)
            }
            Level::Quorum => majority(all()),
            Level::All => {
                let all = all();
                let count = all.len();
                (all, count)
            }
            Level::LocalOne => (of_dc(replicas, local), 1),
            Level::LocalQuorum => majority(of_dc(replicas, local)),
            Level::EachQuorum => return each_quorum(replicas),
        };
        match (self, group.0.is_empty()) {
            (_, false) => Ok(Requirement::of(alloc::vec![group])),
            (Level::LocalOne | Level::LocalQuorum, true) => Err(UnsatisfiableLevel::NoneLocal),
            (Level::Count(_) | Level::Quorum | Level::All | Level::EachQuorum, true) => Err(NO_REPLICAS),
        }
    }

    /// The responses that meet the level in each replica set separately. While a replica moves, `sets` has
    /// the current and the next replica set.
    pub fn need_in_rows(
        self,
        sets: &[Vec<ReplicaSite>],
        local: &DcName,
    ) -> Result<Requirement, UnsatisfiableLevel> {
        let needs = sets.iter().map(|set| self.need(set, local));
        Ok(Requirement::of_all(needs.collect::<Result<Vec<Requirement>, UnsatisfiableLevel>>()?))
    }
}

/// The error for a named level on an empty replica set.
const NO_REPLICAS: UnsatisfiableLevel = UnsatisfiableLevel::Count { asked: 1, there: 0 };

fn each_quorum(replicas: &[ReplicaSite]) -> Result<Requirement, UnsatisfiableLevel> {
    let mut dcs: Vec<&DcName> = replicas.iter().map(|site| &site.dc).collect();
    dcs.sort_unstable();
    dcs.dedup();
    match dcs.is_empty() {
        true => Err(NO_REPLICAS),
        false => Ok(Requirement::of(dcs.into_iter().map(|dc| majority(of_dc(replicas, dc))).collect())),
    }
}

fn of_dc(replicas: &[ReplicaSite], dc: &DcName) -> Vec<NodeId> {
    nodes(replicas.iter().filter(|site| site.dc == *dc))
}

/// The distinct nodes of `sites`, sorted.
fn nodes<'a>(sites: impl Iterator<Item = &'a ReplicaSite>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = sites.map(|site| site.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

fn majority(group: Vec<NodeId>) -> (Vec<NodeId>, usize) {
    let count = group.len() / 2 + 1;
    (group, count)
}

impl Requirement {
    fn of(groups: Vec<(Vec<NodeId>, usize)>) -> Requirement {
        let total = groups.iter().map(|(_, count)| count).sum();
        Requirement { groups, total }
    }

    /// Requires `count` responses from a replica set.
    pub fn of_set(set: &[ReplicaSite], count: usize) -> Requirement {
        Requirement::of(alloc::vec![(nodes(set.iter()), count)])
    }

    /// Requires all of `needs`. One response may count towards several of them.
    pub fn of_all(needs: Vec<Requirement>) -> Requirement {
        let total = needs.iter().map(Requirement::total).max().unwrap_or(0);
        Requirement { groups: needs.into_iter().flat_map(|need| need.groups).collect(), total }
    }

    /// Whether responses from these nodes suffice. Duplicates and nodes that are not replicas are ignored.
    pub fn met_by(&self, answered: &[NodeId]) -> bool {
        self.met_if(|node| answered.contains(node))
    }

    /// Whether responses from the nodes selected by `answered` suffice.
    pub fn met_if(&self, answered: impl Fn(&NodeId) -> bool) -> bool {
        self.groups.iter().all(|(group, count)| has_at_least(group, *count, &answered))
    }

    /// Whether the requirement can still be met if the `silent` nodes never respond.
    pub fn possible_without(&self, silent: &[NodeId]) -> bool {
        self.met_if(|node| !silent.contains(node))
    }

    /// The nodes that have not responded, from every group that is still short. Empty once the requirement is
    /// met.
    pub fn lacking(&self, answered: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let short = self.groups.iter().filter(|(group, count)| !has_at_least(group, *count, &answered));
        short.flat_map(|(group, _)| group).filter(|node| !answered(node)).copied().collect()
    }

    /// Whether all responses that meet this requirement certainly share a node with all that meet `other`.
    pub(crate) fn intersects(&self, other: &Requirement) -> bool {
        self.groups.iter().any(|(ours, our_count)| {
            other.groups.iter().any(|(theirs, their_count)| {
                let either = ours.len() + theirs.iter().filter(|node| !ours.contains(node)).count();
                our_count + their_count > either
            })
        })
    }

    /// A lower bound on the number of responses required.
    pub fn total(&self) -> usize {
        self.total
    }
}

impl FromStr for Level {
    type Err = BadLevel;

    fn from_str(text: &str) -> Result<Level, BadLevel> {
        match text {
            "one" => Ok(Level::Count(1)),
            "two" => Ok(Level::Count(2)),
            "three" => Ok(Level::Count(3)),
            "quorum" => Ok(Level::Quorum),
            "all" => Ok(Level::All),
            "local_one" => Ok(Level::LocalOne),
            "local_quorum" => Ok(Level::LocalQuorum),
            "each_quorum" => Ok(Level::EachQuorum),
            number if number.starts_with(['0', '+']) => Err(BadLevel),
            number => number.parse().map(Level::Count).map_err(|_| BadLevel),
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::Count(1) => "one",
            Level::Count(2) => "two",
            Level::Count(3) => "three",
            Level::Count(count) => return write!(f, "{count}"),
            Level::Quorum => "quorum",
            Level::All => "all",
            Level::LocalOne => "local_one",
            Level::LocalQuorum => "local_quorum",
            Level::EachQuorum => "each_quorum",
        })
    }
}

/// Whether `count` nodes of a group have answered. It examines no further nodes once they have.
fn has_at_least(group: &[NodeId], count: usize, answered: impl Fn(&NodeId) -> bool) -> bool {
    group.iter().filter(|node| answered(node)).take(count).count() == count
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    fn dc(name: &str) -> DcName {
        DcName::new(name).unwrap()
    }

    /// Nodes 1, 2, …, with one letter per node naming its data centre.
    fn sites(dcs: &str) -> Vec<ReplicaSite> {
        let site =
            |(node, name): (u8, char)| ReplicaSite { node: NodeId([node; 16]), dc: dc(&name.to_string()) };
        (1..).zip(dcs.chars()).map(site).collect()
    }

    fn ids(nodes: &[u8]) -> Vec<NodeId> {
        nodes.iter().map(|node| NodeId([*node; 16])).collect()
    }

    #[test]
    fn each_level_is_met_by_exactly_its_quorum() {
        use Level::{All, Count, EachQuorum, LocalOne, LocalQuorum, Quorum};
        let enough: &[(Level, &str, &[u8], &[u8])] = &[
            (Count(1), "aaa", &[2], &[]),
            (Count(2), "aaa", &[1, 3], &[3, 3]),
            (Count(3), "aaabbb", &[1, 5, 6], &[1, 5]),
            (Quorum, "a", &[1], &[]),
            (Quorum, "aa", &[1, 2], &[1]),
            (Quorum, "aaa", &[1, 2], &[2, 9, 9]),
            (Quorum, "aaaa", &[1, 2, 3], &[1, 2]),
            (Quorum, "aaabbb", &[1, 2, 4, 5], &[1, 2, 3]),
            (All, "aab", &[1, 2, 3], &[1, 2]),
            (LocalOne, "aabb", &[2], &[3, 4]),
            (LocalQuorum, "aaabbb", &[1, 3], &[1, 4, 5, 6]),
            (EachQuorum, "aaabbb", &[1, 2, 4, 6], &[1, 2, 3, 6]),
            (EachQuorum, "aaab", &[1, 2, 4], &[1, 2, 3]),
        ];
        for (level, dcs, met, unmet) in enough {
            let need = level.need(&sites(dcs), &dc("a")).unwrap();
            assert!(need.met_by(&ids(met)), "{level} of {dcs} by {met:?}");
            assert!(!need.met_by(&ids(unmet)), "{level} of {dcs} by {unmet:?}");
            assert_eq!(need.total(), met.len(), "{level} of {dcs}");
            let all: Vec<u8> = (1..).take(dcs.len()).collect();
            let but =
                |nodes: &[u8]| -> Vec<u8> { all.iter().copied().filter(|n| !nodes.contains(n)).collect() };
            assert!(need.possible_without(&ids(&but(met))), "{level} of {dcs}");
            assert!(!need.possible_without(&ids(&but(unmet))), "{level} of {dcs}");
        }
    }

    #[test]
    fn both_replica_sets_of_a_move_must_meet_the_level() {
        // Node 4 replaces node 3.
        let sets = [sites("aaa"), [sites("aa"), sites("aaaa").split_off(3)].concat()];
        let need = Level::Quorum.need_in_rows(&sets, &dc("a")).unwrap();
        assert_eq!(need.total(), 2);
        for (answered, met) in [(&[1, 2][..], true), (&[1, 3], false), (&[1, 4], false), (&[1, 3, 4], true)] {
            assert_eq!(need.met_by(&ids(answered)), met, "{answered:?}");
        }
        assert!(need.possible_without(&ids(&[3])) && !need.possible_without(&ids(&[1, 3])));
    }

    #[test]
    fn unsatisfiable_levels_are_rejected() {
        let refused = |level: Level, dcs, local| level.need(&sites(dcs), &dc(local)).unwrap_err();
        assert_eq!(refused(Level::Count(4), "aab", "a"), UnsatisfiableLevel::Count { asked: 4, there: 3 });
        assert_eq!(refused(Level::Count(0), "aab", "a"), UnsatisfiableLevel::Count { asked: 0, there: 3 });
        assert_eq!(refused(Level::LocalOne, "aab", "c"), UnsatisfiableLevel::NoneLocal);
        assert_eq!(refused(Level::LocalQuorum, "", "a"), UnsatisfiableLevel::NoneLocal);
        for level in [Level::Count(1), Level::Quorum, Level::All, Level::EachQuorum] {
            assert_eq!(refused(level, "", "a"), NO_REPLICAS);
        }
    }

    #[test]
    fn level_names_round_trip() {
        let names = "one two three quorum all local_one local_quorum each_quorum 4 255";
        for name in names.split(' ') {
            assert_eq!(name.parse::<Level>().unwrap().to_string(), name);
        }
        assert_eq!("3".parse(), Ok(Level::Count(3)));
        for name in ["", "0", "-1", "+1", "01", "256", "Quorum", "local", "any", " one"] {
            assert_eq!(name.parse::<Level>(), Err(BadLevel), "{name:?}");
        }
    }
}
