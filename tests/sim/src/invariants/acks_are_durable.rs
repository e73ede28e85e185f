//! I-10: an acknowledged put is durable on as many distinct replicas as its level requires, in each replica
//! set of the ring version in its receipt. With durability `interval`, having held it in memory is enough.

use super::short_id;
use crate::oracle::{Oracle, min_required};
use anser_model::level::ReplicaSite;
use anser_proto::client::PutReceipt;

/// Checks one acknowledgement.
pub(crate) fn check(oracle: &Oracle, write: usize, receipt: &PutReceipt) -> Result<(), String> {
    let written = &oracle.writes[write];
    let sets = oracle.replica_sets_at(written.slot, receipt.step);
    let has_it = |site: &ReplicaSite| oracle.has_had(oracle.node(&site.node), written.slot, write);
    let holders: Vec<_> = sets.iter().flatten().filter(|site| has_it(site)).map(|site| site.node).collect();
    let level = receipt.level;
    let fallbacks = usize::from(receipt.fallbacks);
    let is_met = if fallbacks == 0 {
        // Local levels refer to the minter's data centre, which is unknown here: any one may satisfy them.
        let mut dcs = sets.iter().flatten().map(|site| &site.dc);
        dcs.any(|dc| level.need_in_rows(&sets, dc).is_ok_and(|need| need.met_by(&holders)))
    } else {
        let held = |set: &Vec<ReplicaSite>| set.iter().filter(|site| holders.contains(&site.node)).count();
        sets.iter().all(|set| min_required(level, set).is_some_and(|needed| held(set) + fallbacks >= needed))
    };
    if is_met {
        return Ok(());
    }
    let states = sets.iter().map(|set| {
        let state = |site: &ReplicaSite| {
            let node = oracle.node(&site.node);
            format!("node {node} holds {:?}", oracle.stores[node].durable(written.slot).context())
        };
        set.iter().map(state).collect::<Vec<_>>()
    });
    Err(format!(
        "write {} ({:?}) was acknowledged with {receipt:?}, but too few replicas hold it: {:?}",
        short_id(&written.rid),
        written.dots,
        states.collect::<Vec<_>>()
    ))
}
