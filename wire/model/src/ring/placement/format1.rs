//! The placement as encoded in format 1 of the ring record.
//!
//! That format needs rows of equal width. While replica sets grow or shrink, every row is truncated to the
//! shortest one, which still lets a protocol 1 client find a replica.

use super::{Placement, Table, without_padding};
use crate::id::{Member, RingVersion};
use crate::ring::catalogue::Replicas;
use crate::ring::roster::DcName;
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
    rows: Vec<u16>,
}

impl From<&Placement> for PlacementOfFormat1 {
    fn from(placement: &Placement) -> PlacementOfFormat1 {
        let table = |Table { profile, width, rows, .. }: &Table| {
            let rows = || rows.chunks(usize::from(*width).max(1));
            let narrowest = rows().map(|row| without_padding(row).len()).min().unwrap_or(0);
            TableOfFormat1 {
                profile: profile.clone(),
                width: u16::try_from(narrowest).unwrap_or(0),
                rows: rows().flat_map(|row| row.iter().take(narrowest).copied()).collect(),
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

impl From<PlacementOfFormat1> for Placement {
    fn from(first: PlacementOfFormat1) -> Placement {
        let table = |TableOfFormat1 { profile, width, rows }| {
            let epochs = alloc::vec![RingVersion(1); rows.len() / usize::from(width).max(1)];
            Table { profile, width, rows, epochs }
        };
        let tables = first.tables.into_iter().map(table).collect();
        Placement { members: first.members, dcs: first.dcs, dc_of: first.dc_of, tables }
    }
}
