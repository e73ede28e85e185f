//! I-10: an acknowledged put is durable on as many distinct replicas as its level requires, in each replica
//! set of the ring version in its receipt. With durability `interval`, having held it in memory is enough.

use super::shown;
use crate::oracle::{Truth, least};
use anser_model::level::Site;
use anser_proto::client::PutReceipt;

/// Checks one acknowledgement.
pub(crate) fn check(truth: &Truth, write: usize, receipt: &PutReceipt) -> Result<(), String> {
    let written = &truth.writes[write];
    let rows = truth.rows_at(written.slot, receipt.step);
    let has_it = |site: &Site| truth.has_had(truth.node(&site.node), written.slot, write);
    let holders: Vec<_> = rows.iter().flatten().filter(|site| has_it(site)).map(|site| site.node).collect();
    let (level, fallbacks) = (receipt.level, usize::from(receipt.fallbacks));
    let is_met = if fallbacks == 0 {
        // Local levels refer to the minter's data centre, which is unknown here: any one may satisfy them.
        let mut dcs = rows.iter().flatten().map(|site| &site.dc);
        dcs.any(|dc| level.need_in_rows(&rows, dc).is_ok_and(|need| need.met_by(&holders)))
    } else {
        let held = |row: &Vec<Site>| row.iter().filter(|site| holders.contains(&site.node)).count();
        rows.iter().all(|row| least(level, row).is_some_and(|needed| held(row) + fallbacks >= needed))
    };
    if is_met {
        return Ok(());
    }
    let states = rows.iter().map(|row| {
        let state = |site: &Site| {
            let node = truth.node(&site.node);
            format!("node {node} holds {:?}", truth.copies[node].durable(written.slot).context())
        };
        row.iter().map(state).collect::<Vec<_>>()
    });
    Err(format!(
        "write {} ({:?}) was acknowledged with {receipt:?}, but too few replicas hold it: {:?}",
        shown(&written.rid),
        written.dots,
        states.collect::<Vec<_>>()
    ))
}
