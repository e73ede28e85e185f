//! The data centre that can form a majority of a key's replicas by itself.

use anser_model::ring::DcName;

/// The data centre with a majority of a key's replicas, given that of each replica. Its proposers rank first,
/// since they decide without the WAN.
pub fn majority_dc<'a>(dcs: &[&'a DcName]) -> Option<&'a DcName> {
    let replicas_in = |dc: &DcName| dcs.iter().filter(|other| **other == dc).count();
    dcs.iter().copied().find(|dc| replicas_in(dc) > dcs.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_needs_more_than_half_of_the_replicas() {
        let table = [("", None), ("a", Some("a")), ("abb", Some("b")), ("aabb", None), ("aabbc", None)];
        for (letters, expected) in table {
            let dcs: Vec<DcName> = letters.chars().map(|dc| DcName::new(dc.to_string()).unwrap()).collect();
            let dcs: Vec<&DcName> = dcs.iter().collect();
            assert_eq!(majority_dc(&dcs).map(DcName::as_str), expected, "{letters}");
        }
    }
}
