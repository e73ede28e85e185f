//! Tells an operator who sets up several data centres which keyspaces stop serving when one of them is down,
//! and how to prevent that. The notes on waiting for the WAN are printed with these.
//!
//! Only `quorum` is reported, because it is the default. Any other level was the operator's own choice.

use super::wan_advice::{self, DcCounts};
use crate::definition::KeyspaceSpec;
use crate::output;
use anser_client::Client;
use anser_client::linearizable::Mode;
use anser_model::ring::{DcName, Keyspace};

/// The most keyspaces that get a command of their own.
const COMMANDS_MAX: usize = 3;

/// Prints the advice for the client's cluster. Prints nothing if the cluster does not reply, since the
/// command that asks has already succeeded.
pub async fn print_for(client: &Client) {
    if let Ok(keyspaces) = KeyspaceSpec::all(client).await {
        print_about(client, &keyspaces).await;
    }
}

/// Like [`print_for`], for some of the cluster's keyspaces.
pub async fn print_about(client: &Client, keyspaces: &[KeyspaceSpec]) {
    if let Ok(cluster) = client.cluster().await {
        print(cluster.members.iter().map(|member| &member.dc), keyspaces);
    }
}

/// Prints the advice for a new cluster, whose only keyspace is `default`.
pub fn print_for_new_cluster<'a>(members: impl Iterator<Item = &'a DcName>) {
    print(members, &[KeyspaceSpec::plain(Keyspace::first(), Mode::Available)]);
}

/// Prints the advice on stderr, if there is any. `members` has the data centre of each member.
fn print<'a>(members: impl Iterator<Item = &'a DcName>, keyspaces: &[KeyspaceSpec]) {
    let mut nodes = DcCounts::new();
    members.for_each(|dc| *nodes.entry(dc).or_default() += 1);
    lines(&nodes, keyspaces).iter().for_each(|line| output::note(line));
}

fn lines(nodes: &DcCounts<'_>, keyspaces: &[KeyspaceSpec]) -> Vec<String> {
    let affected: Vec<String> = keyspaces.iter().filter_map(|keyspace| notes(nodes, keyspace)).collect();
    let mut lines: Vec<String> = affected.iter().take(COMMANDS_MAX).cloned().collect();
    if affected.len() > COMMANDS_MAX {
        let more = affected.len() - COMMANDS_MAX;
        lines.push(format!("note: the same applies to {more} more; see `anser keyspace list`"));
    }
    lines
}

/// The notes on one keyspace. One that needs a particular data centre also waits for the WAN.
fn notes(nodes: &DcCounts<'_>, definition: &KeyspaceSpec) -> Option<String> {
    let waiting = wan_advice::note(nodes, definition)?;
    let needed = needed_by_quorum(&wan_advice::replicas(nodes, definition));
    if needed.is_empty() {
        return Some(waiting);
    }
    Some(format!("{waiting}\n{}", advice(definition, &needed.join(" or "))))
}

/// The note on a keyspace that stops serving without the data centres in `needed`.
fn advice(definition: &KeyspaceSpec, needed: &str) -> String {
    let keyspace = &definition.keyspace.name;
    if definition.mode == Mode::Linearizable {
        return format!(
            "note: linearizable keyspace {keyspace} needs a majority of its replicas, so it stops serving while \
             {needed} is down. To keep serving, spread its replicas over three data centres, with fewer than \
             half in each."
        );
    }
    format!(
        "note: at quorum, keyspace {keyspace} also stops serving while {needed} is down; local_quorum does not."
    )
}

/// The data centres that hold at least half of the replicas, but not all: without replicas elsewhere, no
/// level would help.
fn needed_by_quorum<'a>(replicas: &DcCounts<'a>) -> Vec<&'a str> {
    let total: usize = replicas.values().sum();
    let needed = replicas.iter().filter(|(_, count)| 2 * **count >= total && **count < total);
    needed.map(|(dc, _)| dc.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::Level;
    use anser_model::ring::Replicas;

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
            let keyspace = Keyspace { replicas: setting.clone(), ..Keyspace::first() };
            let definition = KeyspaceSpec::plain(keyspace, Mode::Available);
            let replicas = wan_advice::replicas(&nodes, &definition);
            assert_eq!(needed_by_quorum(&replicas), expected, "{sizes:?} {setting:?}");
        }
    }

    #[test]
    fn advice_skips_local_levels_and_is_bounded() {
        let dcs = dcs();
        let nodes = dcs.iter().zip([3, 3]).collect();
        let local = Keyspace { read: Level::LocalQuorum, write: Level::LocalQuorum, ..Keyspace::first() };
        let available = |keyspace| KeyspaceSpec::plain(keyspace, Mode::Available);
        assert!(lines(&nodes, &[available(local)]).is_empty());
        let many = lines(&nodes, &vec![available(Keyspace::first()); 10]);
        assert_eq!(many.len(), COMMANDS_MAX + 1);
        assert!(many[COMMANDS_MAX].contains("7 more"));
    }

    #[test]
    fn linearizable_keyspace_is_never_advised_a_local_level() {
        let dcs = dcs();
        let linearizable = [KeyspaceSpec::plain(Keyspace::first(), Mode::Linearizable)];
        let advice = lines(&dcs.iter().zip([3, 3]).collect(), &linearizable).concat();
        assert!(advice.contains("while a or b is down") && !advice.contains("local_quorum"), "{advice}");
        assert!(
            !lines(&dcs.iter().zip([3, 3, 1]).collect(), &linearizable).concat().contains("stops serving")
        );
    }
}
