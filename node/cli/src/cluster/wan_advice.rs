//! Tells an operator of several data centres which requests wait for the WAN, and how to avoid that.

use crate::definition::KeyspaceSpec;
use anser_client::linearizable::Mode;
use anser_model::Level;
use anser_model::ring::DcName;
use std::collections::BTreeMap;

/// The number of nodes, or of one keyspace's replicas, in each data centre.
pub(super) type DcCounts<'a> = BTreeMap<&'a DcName, usize>;

/// The replicas that a data centre is advised to hold.
const USUAL_REPLICAS: usize = 3;

/// The replicas of a keyspace in each data centre that has nodes.
pub(super) fn replicas<'a>(nodes: &DcCounts<'a>, definition: &KeyspaceSpec) -> DcCounts<'a> {
    let wanted = &definition.keyspace.replicas;
    nodes.iter().map(|(dc, nodes)| (*dc, usize::from(wanted.in_dc(dc)).min(*nodes))).collect()
}

/// The note on a keyspace; `None` with one data centre, or if the operator has chosen other levels.
pub(super) fn note(nodes: &DcCounts<'_>, definition: &KeyspaceSpec) -> Option<String> {
    let keyspace = &definition.keyspace;
    if nodes.len() < 2 || ![keyspace.read, keyspace.write].contains(&Level::Quorum) {
        return None;
    }
    let name = &keyspace.name;
    let replicas = replicas(nodes, definition);
    let total: usize = replicas.values().sum();
    let home = replicas.iter().find(|(_, count)| 2 * **count > total).map(|(dc, _)| dc);
    if definition.mode == Mode::Linearizable {
        return Some(match home {
            Some(home) => format!(
                "note: {home} has a majority of the replicas of linearizable keyspace {name}, so only requests \
                 from other data centres wait for the WAN. To avoid that, run its clients in {home}."
            ),
            None => format!(
                "note: every read and write of linearizable keyspace {name} waits for the WAN, and a transaction \
                 does so several times. {}",
                majority_remedy(nodes, definition)
            ),
        });
    }
    let waiting = match home {
        Some(home) if replicas.get(*home) == Some(&total) => format!("requests from outside {home}"),
        Some(home) => format!("requests from outside {home}, and some updates in it,"),
        None => "reads and writes".to_owned(),
    };
    let spread = spreading_option(nodes, &replicas);
    Some(format!(
        "note: keyspace {name} uses the consistency level quorum, so its {waiting} wait for the WAN. To avoid \
         that, at the cost of reads that can miss another data centre's latest writes, run:\n  \
         anser keyspace alter {name}{spread} --read local_quorum --write local_quorum"
    ))
}

/// The option that gives every data centre replicas, without which it refuses local levels. Empty if all have
/// some.
fn spreading_option(nodes: &DcCounts<'_>, replicas: &DcCounts<'_>) -> String {
    let mut advised = replicas.clone();
    for (count, nodes) in advised.values_mut().zip(nodes.values()).filter(|(count, _)| **count == 0) {
        *count = USUAL_REPLICAS.min(*nodes);
    }
    if advised == *replicas { String::new() } else { format!(" --replicas {}", setting(&advised)) }
}

/// The value of `--replicas`.
fn setting(replicas: &DcCounts<'_>) -> String {
    replicas.iter().map(|(dc, count)| format!("{dc}={count}")).collect::<Vec<_>>().join(",")
}

/// Advises a majority in the largest data centre, and as many replicas elsewhere as that allows.
fn majority_remedy(nodes: &DcCounts<'_>, definition: &KeyspaceSpec) -> String {
    // Reversed, so that the first of equally large data centres wins.
    let largest = nodes.iter().rev().max_by_key(|(_, nodes)| **nodes).filter(|(_, nodes)| **nodes > 1);
    let Some((home, home_nodes)) = largest else {
        return "Only a data centre with a majority of its replicas avoids that, which takes more nodes there."
            .to_owned();
    };
    let majority = USUAL_REPLICAS.min(*home_nodes);
    let mut advised = DcCounts::from([(*home, majority)]);
    let others = |round| nodes.iter().filter(move |(dc, nodes)| *dc != home && **nodes > round);
    for (dc, _) in (0..majority).flat_map(others).take(majority - 1) {
        *advised.entry(*dc).or_default() += 1;
    }
    format!(
        "To avoid that for the clients in {home}, at the cost of stopping while {home} is down, run:\n  \
         anser keyspace alter {} --replicas {} --fewer-replicas",
        definition.keyspace.name,
        setting(&advised)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{Keyspace, Replicas};

    /// `sizes` has the nodes of the data centres a, b and c, and `factors` their replicas unless it is empty.
    fn note_for(mode: Mode, sizes: &[usize], factors: &[u8]) -> String {
        let dcs = ["a", "b", "c"].map(|name| DcName::new(name).unwrap());
        let mut keyspace = Keyspace::first();
        if !factors.is_empty() {
            keyspace.replicas = Replicas::Table(dcs.iter().cloned().zip(factors.iter().copied()).collect());
        }
        let nodes = dcs.iter().zip(sizes.iter().copied()).collect();
        note(&nodes, &KeyspaceSpec::plain(keyspace, mode)).unwrap_or_default()
    }

    #[test]
    fn available_keyspace_is_advised_local_levels() {
        let cases: [(&[usize], &[u8], &str, &str); 3] = [
            (&[3, 3, 3], &[], "its reads and writes wait", "default --read local_quorum"),
            (&[3, 1], &[], "from outside a,", "default --read local_quorum"),
            (&[3, 2], &[3], "from outside a wait", "default --replicas a=3,b=2 --read local_quorum"),
        ];
        for (sizes, factors, waiting, command) in cases {
            let note = note_for(Mode::Available, sizes, factors);
            assert!(note.contains(waiting) && note.contains(command), "{note}");
        }
        assert_eq!(note_for(Mode::Available, &[3], &[]), "");
    }

    #[test]
    fn linearizable_keyspace_is_advised_a_majority_in_one_data_centre() {
        let cases: [(&[usize], &[u8], &str); 7] = [
            (&[3, 3], &[], "--replicas a=3,b=2 "),
            (&[3, 5, 3], &[], "--replicas a=1,b=3,c=1 "),
            (&[2, 2, 2], &[], "--replicas a=2,b=1 "),
            (&[3, 3], &[1, 1], "--replicas a=3,b=2 "),
            (&[1, 1, 1], &[], "takes more nodes"),
            (&[3, 3], &[2, 1], "run its clients in a."),
            (&[3, 1], &[], "run its clients in a."),
        ];
        for (sizes, factors, expected) in cases {
            let note = note_for(Mode::Linearizable, sizes, factors);
            assert!(note.contains(expected) && !note.contains("local_quorum"), "{note}");
        }
    }
}
