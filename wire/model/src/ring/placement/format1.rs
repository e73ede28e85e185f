//! The placement as encoded in format 1 of the ring record.
//!
//! That format needs replica sets of equal width. While replica sets grow or shrink, every replica set is
//! truncated to the shortest one. It keeps replicas of as many data centres as possible, so that clients find
//! a local one.

use super::{Placement, Table, without_padding};
use crate::id::{Member, RingVersion};
use crate::name::DcName;
use crate::ring::catalogue::Replicas;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The format 1 encoding of a [`Placement`].
#[derive(Serialize, Deserialize)]
pub(crate) struct PlacementOfFormat1 {
    /// Always 1.
    pub epoch: u64,
    members: Vec<Member>,
    dcs: Vec<DcName>,
    dc_of: Vec<u16>,
    tables: Vec<TableOfFormat1>,
}

#[derive(Serialize, Deserialize)]
struct TableOfFormat1 {
    profile: Replicas,
    width: u16,
    sets: Vec<u16>,
}

impl From<&Placement> for PlacementOfFormat1 {
    fn from(placement: &Placement) -> PlacementOfFormat1 {
        let table = |Table { profile, width, sets, .. }: &Table| {
            let sets = || sets.chunks(usize::from(*width).max(1));
            let narrowest = sets().map(|set| without_padding(set).len()).min().unwrap_or(0);
            TableOfFormat1 {
                profile: profile.clone(),
                width: u16::try_from(narrowest).unwrap_or(0),
                sets: sets().flat_map(|set| truncated(placement, set, narrowest)).collect(),
            }
        };
        PlacementOfFormat1 {
            epoch: 1,
            members: placement.members.clone(),
            dcs: placement.dcs.clone(),
            dc_of: placement.dc_of.clone(),
            tables: placement.tables.iter().map(table).collect(),
        }
    }
}

/// Selects `width` replicas of a replica set, from each data centre in turn, and keeps their order.
fn truncated(placement: &Placement, set: &[u16], width: usize) -> Vec<u16> {
    let set = without_padding(set);
    let mut kept: Vec<(usize, u16)> = set.iter().copied().enumerate().collect();
    kept.sort_by_key(|(at, index)| {
        set.iter().take(*at).filter(|earlier| placement.dc(**earlier) == placement.dc(*index)).count()
    });
    kept.truncate(width);
    kept.sort_unstable();
    kept.into_iter().map(|(_, index)| index).collect()
}

impl From<PlacementOfFormat1> for Placement {
    fn from(first: PlacementOfFormat1) -> Placement {
        let table = |TableOfFormat1 { profile, width, sets }| {
            let epochs = alloc::vec![RingVersion(1); sets.len() / usize::from(width).max(1)];
            Table { profile, width, sets, epochs }
        };
        let tables = first.tables.into_iter().map(table).collect();
        Placement { members: first.members, dcs: first.dcs, dc_of: first.dc_of, tables }
    }
}

#[cfg(test)]
mod tests {
    use super::super::PADDING;
    use super::*;

    #[test]
    fn truncated_sets_keep_a_replica_in_each_data_centre() {
        let sets = [[0, 1, 2, 3, 4, 5], [5, 4, 3, 0, PADDING, PADDING], [4, 3, 0, PADDING, PADDING, PADDING]];
        let table = Table { profile: Replicas::PerDc(3), width: 6, sets: sets.concat(), epochs: Vec::new() };
        let (members, dcs) = Default::default();
        let placement = Placement { members, dcs, dc_of: [0, 0, 0, 1, 1, 1].into(), tables: [table].into() };
        let encoded = PlacementOfFormat1::from(&placement);
        assert_eq!(encoded.tables[0].sets, [[0, 1, 3], [5, 4, 0], [4, 3, 0]].concat());
    }
}
