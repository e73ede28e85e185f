//! The decisions of `anser cluster reconcile`, as pure functions: how the members differ from the list, and
//! whether a cluster may be initialized.
//!
//! Invariant: a member is never removed as dead, and a drain is never reverted.

use anser_client::ring::NodeName;

/// The half of the work to which a run is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Only {
    /// Initialize and join; leave unlisted members alone
    Add,
    /// Decommission; ignore listed nodes that are not members
    Remove,
}

/// A member of the ring.
#[derive(Clone, Debug)]
pub(super) struct MemberStatus {
    pub name: NodeName,
    pub is_leaving: bool,
    pub is_alive: bool,
}

/// The work that makes the members equal the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberDiff {
    /// Listed nodes that are not members.
    pub join: Vec<NodeName>,
    /// Listed members whose removal must be cancelled.
    pub keep: Vec<NodeName>,
    /// Unlisted members to decommission.
    pub remove: Vec<NodeName>,
    /// Unlisted members that are already being decommissioned.
    pub leaving: Vec<NodeName>,
    /// Unlisted members that this run leaves alone.
    pub unlisted: Vec<NodeName>,
    /// Listed members that appear to be down. They may only lack the other members' addresses.
    pub down: Vec<NodeName>,
}

impl MemberDiff {
    pub fn between(listed: &[NodeName], members: &[MemberStatus], only: Option<Only>) -> MemberDiff {
        let adds = only != Some(Only::Remove);
        let removes = only != Some(Only::Add);
        let mut difference = MemberDiff::default();
        for member in members {
            let names = match (listed.contains(&member.name), member.is_leaving) {
                (true, true) => &mut difference.keep,
                (true, false) if adds && !member.is_alive => &mut difference.down,
                (true, false) => continue,
                (false, true) => &mut difference.leaving,
                (false, false) if removes => &mut difference.remove,
                (false, false) => &mut difference.unlisted,
            };
            names.push(member.name.clone());
        }
        let is_missing = |name: &&NodeName| adds && members.iter().all(|member| member.name != **name);
        difference.join = listed.iter().filter(is_missing).cloned().collect();
        difference
    }

    /// Whether this needs no ring change that `earlier` did not need too.
    pub fn is_within(&self, earlier: &MemberDiff) -> bool {
        let pairs =
            [(&self.join, &earlier.join), (&self.keep, &earlier.keep), (&self.remove, &earlier.remove)];
        pairs.iter().all(|(now, earlier)| now.iter().all(|name| earlier.contains(name)))
    }
}

/// The state of a node at an address, when no address has returned a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressState {
    /// No node answered.
    Nothing,
    /// A node that has never been in a cluster, or has lost its data directory.
    Empty,
    /// A node that is or was in a cluster.
    Clustered,
}

/// Whether the nodes at the listed and the profile's addresses prove that no cluster exists. A node that
/// does not answer may be the one that has the cluster.
pub(super) fn has_no_cluster(mut found: impl Iterator<Item = AddressState>) -> bool {
    found.all(|found| found == AddressState::Empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members are written `a`, `a-leaving` or `a-down`.
    fn decide(listed: &str, members: &str, only: Option<Only>) -> String {
        let name = |word: &str| NodeName::new(&word[..1]).unwrap();
        let member = |word| MemberStatus {
            name: name(word),
            is_leaving: word.contains("-leaving"),
            is_alive: !word.contains("-down"),
        };
        let listed: Vec<_> = listed.split(' ').map(name).collect();
        let members: Vec<_> = members.split(' ').map(member).collect();
        let MemberDiff { join, keep, remove, leaving, unlisted, down } =
            MemberDiff::between(&listed, &members, only);
        let labels = ["join", "keep", "remove", "leaving", "unlisted", "down"];
        let all = labels.into_iter().zip([join, keep, remove, leaving, unlisted, down]);
        let words =
            all.flat_map(|(label, names)| names.into_iter().map(move |name| format!("{label}={name}")));
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn difference_depends_on_list_members_and_mode() {
        // The list, the members, and the work in full, with `--only add` and with `--only remove`.
        for (listed, members, expected) in [
            ("a b", "b a", ["", "", ""]),
            ("a b c", "a", ["join=b join=c", "join=b join=c", ""]),
            ("a", "a b", ["remove=b", "unlisted=b", "remove=b"]),
            ("a c", "a b", ["join=c remove=b", "join=c unlisted=b", "remove=b"]),
            ("a", "a b-leaving", ["leaving=b"; 3]),
            ("a b", "a b-leaving", ["keep=b"; 3]),
            ("a b", "a b-leaving-down", ["keep=b"; 3]),
            ("a b", "a b-down", ["down=b", "down=b", ""]),
            ("a", "a b-down", ["remove=b", "unlisted=b", "remove=b"]),
        ] {
            let decided =
                [None, Some(Only::Add), Some(Only::Remove)].map(|only| decide(listed, members, only));
            assert_eq!(decided, expected, "list {listed}, members {members}");
        }
    }

    #[test]
    fn work_that_appears_during_a_run_is_a_concurrent_change() {
        let b = || vec![NodeName::new("b").unwrap()];
        let none = MemberDiff::default;
        let all = [
            MemberDiff { join: b(), ..none() },
            MemberDiff { keep: b(), ..none() },
            MemberDiff { remove: b(), ..none() },
        ];
        for now in &all {
            assert!(none().is_within(now) && !now.is_within(&none()));
            assert!(all.iter().all(|earlier| now.is_within(earlier) == (now == earlier)));
        }
        assert!(MemberDiff { leaving: b(), unlisted: b(), down: b(), ..none() }.is_within(&none()));
    }

    #[test]
    fn cluster_is_initialized_only_if_every_node_is_empty() {
        assert!(has_no_cluster([AddressState::Empty; 3].into_iter()));
        for other in [AddressState::Nothing, AddressState::Clustered] {
            assert!(!has_no_cluster([AddressState::Empty, AddressState::Empty, other].into_iter()));
        }
    }
}
