//! Creates the first ring record of a cluster, with its random ID and secrets.

use anser_model::ClusterId;
use anser_model::ring::{ClusterSpec, MemberState, Record, RosterEntry};
use anser_proto::admin::NodeDescription;
use anyhow::{Context, Result};

/// The genesis of a new cluster of these members.
pub fn new_genesis<'a>(
    cluster_name: String,
    members: impl IntoIterator<Item = &'a NodeDescription>,
    partitions: u16,
) -> Result<Record> {
    let mut roster: Vec<RosterEntry> = members
        .into_iter()
        .map(|description| RosterEntry {
            member: description.member,
            name: description.name.clone(),
            dc: description.dc.clone(),
            zone: description.zone.clone(),
            weight: description.weight,
            state: MemberState::Serving,
        })
        .collect();
    roster.sort_by_key(|entry| entry.member);
    let mut id = [0; 16];
    let mut seed = [0; 8];
    let mut mac_key = [0; 32];
    for random in [&mut id[..], &mut seed[..], &mut mac_key[..]] {
        getrandom::fill(random).context("cannot get random bytes from the operating system")?;
    }
    let cluster = ClusterId(id).with_removal_by_default().with_margin_by_default();
    let founding =
        ClusterSpec { cluster, cluster_name, roster, partitions, seed: u64::from_le_bytes(seed), mac_key };
    Ok(Record::genesis(founding)?)
}
