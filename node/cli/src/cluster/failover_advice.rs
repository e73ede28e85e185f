//! Tells an operator who sets up several data centres which keyspaces stop serving when one of them is down,
//! and how to prevent that.
//!
//! Only `quorum` is reported, because it is the default. Any other level was the operator's own choice.

use crate::output;
use anser_client::Client;
use anser_model::Level;
use anser_model::ring::{DcName, Keyspace, Replicas};
use std::collections::BTreeMap;

/// The most keyspaces that get a command of their own.
const COMMANDS_MAX: usize = 3;

/// Prints the advice for the client's cluster. Prints nothing if the cluster does not reply, since the
/// command that asks has already succeeded.
pub async fn print_for(client: &Client) {
    if let (Ok(cluster), Ok(keyspaces)) = (client.cluster().await, client.keyspaces().await) {
        print(cluster.members.iter().map(|member| &member.dc), &keyspaces);
    }
}

/// Prints the advice on stderr, if there is any. `members` has the data centre of each member.
pub fn print<'a>(members: impl Iterator<Item = &'a DcName>, keyspaces: &[Keyspace]) {
    let mut nodes = BTreeMap::new();
    members.for_each(|dc| *nodes.entry(dc).or_default() += 1);
    lines(&nodes, keyspaces).iter().for_each(|line| output::note(line));
}

fn lines(nodes: &BTreeMap<&DcName, usize>, keyspaces: &[Keyspace]) -> Vec<String> {
    let at_quorum =
        keyspaces.iter().filter(|keyspace| [keyspace.read, keyspace.write].contains(&Level::Quorum));
    let needs = at_quorum.map(|keyspace| (&keyspace.name, needed_by_quorum(nodes, &keyspace.replicas)));
    let affected: Vec<_> = needs.filter(|(_, needed)| !needed.is_empty()).collect();
    let mut lines = Vec::new();
    for (keyspace, needed) in affected.iter().take(COMMANDS_MAX) {
        lines.push(format!(
            "note: keyspace {keyspace} uses the consistency level quorum, which stops serving while {} is down. \
             To keep serving, at the cost of reads that can miss another data centre's latest writes, run:\n  \
             anser keyspace alter {keyspace} --read local_quorum --write local_quorum",
            needed.join(" or ")
        ));
    }
    if affected.len() > COMMANDS_MAX {
        let more = affected.len() - COMMANDS_MAX;
        lines.push(format!("note: the same applies to {more} more; see `anser keyspace list`"));
    }
    lines
}

/// The data centres that hold at least half of the replicas, but not all: without replicas elsewhere, no
/// level would help.
fn needed_by_quorum<'a>(nodes: &BTreeMap<&'a DcName, usize>, setting: &Replicas) -> Vec<&'a str> {
    let replicas = || nodes.iter().map(|(dc, nodes)| (*dc, usize::from(setting.in_dc(dc)).min(*nodes)));
    let total: usize = replicas().map(|(_, count)| count).sum();
    replicas().filter(|(_, count)| 2 * count >= total && *count < total).map(|(dc, _)| dc.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dcs() -> [DcName; 3] {
        ["a", "b", "c"].map(|name| DcName::new(name).unwrap())
    }

    #[test]
    fn quorum_needs_each_data_centre_with_half_of_the_replicas() {
        let dcs = dcs();
        let table =
            |factors: &[u8]| Replicas::Table(dcs.iter().cloned().zip(factors.iter().copied()).collect());
        let cases: [(&[usize], Replicas, &[&str]); 7] = [
            (&[3], Replicas::PerDc(3), &[]),
            (&[3, 5], Replicas::PerDc(3), &["a", "b"]),
            (&[3, 1], Replicas::PerDc(3), &["a"]),
            (&[3, 3, 3], Replicas::PerDc(3), &[]),
            (&[3, 3, 1], Replicas::PerDc(3), &[]),
            (&[3, 3, 3], table(&[2, 3]), &["b"]),
            (&[3, 3], table(&[3]), &[]),
        ];
        for (sizes, setting, expected) in cases {
            let nodes = dcs.iter().zip(sizes.iter().copied()).collect();
            assert_eq!(needed_by_quorum(&nodes, &setting), expected, "{sizes:?} {setting:?}");
        }
    }

    #[test]
    fn advice_skips_local_levels_and_is_bounded() {
        let dcs = dcs();
        let nodes = dcs.iter().zip([3, 3]).collect();
        let local = Keyspace { read: Level::LocalQuorum, write: Level::LocalQuorum, ..Keyspace::first() };
        assert!(lines(&nodes, &[local]).is_empty());
        let many = lines(&nodes, &vec![Keyspace::first(); 10]);
        assert_eq!(many.len(), COMMANDS_MAX + 1);
        assert!(many[COMMANDS_MAX].contains("7 more"));
    }
}
