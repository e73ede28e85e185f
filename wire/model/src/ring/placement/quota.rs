//! Quotas: the number of partitions that each member of a data centre should hold, in proportion to its
//! weight.
//!
//! Invariant: no member holds a partition twice, and no zone holds more replicas of a partition than an even
//! spread requires. The share that these limits take from heavy members goes to the other members. The
//! arithmetic is fixed-point, so all platforms agree.

use alloc::vec::Vec;

/// The number of fractional bits in a share of partitions.
const SHARE_BITS: u32 = 16;
/// The number of low bits that are ignored when remainders are compared.
const SHARE_NOISE_BITS: u32 = 8;
/// The rate at which a weight of 1 is worth all 32,768 partitions.
const RATE_MAX: u64 = 1 << (15 + 2 * SHARE_BITS);

/// A member that receives a quota.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QuotaCandidate {
    pub weight: u16,
    pub zone: usize,
    /// The number of partitions that it currently holds.
    pub held: u32,
}

/// The smallest per-zone replica limit that lets `replicas` replicas fit into zones of these sizes.
pub(super) fn zone_limit(replicas: u32, zone_sizes: &[u32]) -> u32 {
    let fits = |limit: &u32| zone_sizes.iter().map(|size| *size.min(limit)).sum::<u32>() >= replicas;
    (1..=replicas).find(fits).unwrap_or(replicas)
}

/// Integer quotas that sum to `partitions * replicas`. `zone_sizes` has the number of members in each zone.
pub(super) fn quotas(
    partitions: u32,
    replicas: u32,
    candidates: &[QuotaCandidate],
    zone_sizes: &[u32],
) -> Vec<u32> {
    let limit = zone_limit(replicas, zone_sizes);
    let zone_caps: Vec<u64> =
        zone_sizes.iter().map(|size| u64::from(partitions * *size.min(&limit))).collect();
    let shares = fair_shares(u64::from(partitions), u64::from(replicas), candidates, &zone_caps);
    let mut quotas: Vec<u32> =
        shares.iter().map(|share| u32::try_from(share >> SHARE_BITS).unwrap_or(partitions)).collect();
    let mut zone_left = zone_caps;
    for (candidate, quota) in candidates.iter().zip(&quotas) {
        if let Some(left) = zone_left.get_mut(candidate.zone) {
            *left = left.saturating_sub(u64::from(*quota));
        }
    }
    let given: u32 = quotas.iter().sum();
    let mut missing = (partitions * replicas).saturating_sub(given);
    let mut order: Vec<usize> = (0..candidates.len()).collect();
    order.sort_by_key(|at| {
        let claim = candidates.get(*at).zip(shares.get(*at)).map(|(one, share)| claim(one.held, *share));
        (core::cmp::Reverse(claim), *at)
    });
    let mut progress = true;
    while missing > 0 && progress {
        progress = false;
        for at in &order {
            let Some((candidate, quota)) = candidates.get(*at).zip(quotas.get_mut(*at)) else { continue };
            let Some(left) = zone_left.get_mut(candidate.zone) else { continue };
            if missing > 0 && *left > 0 && *quota < partitions {
                *quota += 1;
                *left -= 1;
                missing -= 1;
                progress = true;
            }
        }
    }
    quotas
}

/// The claim of a member to have its share rounded up; the greatest claims win.
///
/// Not the largest remainder alone: a join changes the order of the remainders, and would move replicas
/// between members that it does not concern (the Alabama paradox of apportionment).
fn claim(held: u32, share: u64) -> (u8, u64) {
    const REMAINDER_MAX: u64 = (1 << (SHARE_BITS - SHARE_NOISE_BITS)) - 1;
    let rounded_down = share >> SHARE_BITS;
    let remainder = share >> SHARE_NOISE_BITS & REMAINDER_MAX;
    let rank = match remainder {
        // The share is a whole number, up to the precision of the arithmetic.
        REMAINDER_MAX => 4,
        0 => 0,
        // Rounding up saves a move.
        _ if u64::from(held) > rounded_down => 3,
        // The member receives replicas in any case.
        _ if held == 0 || u64::from(held) < rounded_down => 2,
        _ => 1,
    };
    (rank, remainder)
}

/// Each candidate's fixed-point share, proportional to its weight as far as the limits allow.
fn fair_shares(partitions: u64, replicas: u64, candidates: &[QuotaCandidate], zone_caps: &[u64]) -> Vec<u64> {
    let share = |weight: u16, rate: u64| {
        (rate.saturating_mul(u64::from(weight)) >> SHARE_BITS).min(partitions << SHARE_BITS)
    };
    let mut zones: Vec<Vec<u16>> = alloc::vec![Vec::new(); zone_caps.len()];
    for candidate in candidates {
        if let Some(zone) = zones.get_mut(candidate.zone) {
            zone.push(candidate.weight);
        }
    }
    let in_zone = |zone: &[u16], rate: u64| zone.iter().map(|weight| share(*weight, rate)).sum::<u64>();
    let in_all = |rate: u64| -> u64 {
        zones.iter().zip(zone_caps).map(|(zone, cap)| in_zone(zone, rate).min(cap << SHARE_BITS)).sum()
    };
    let rate = greatest(|rate| in_all(rate) <= (partitions * replicas) << SHARE_BITS);
    let zone_rate =
        |(zone, cap): (&Vec<u16>, &u64)| greatest(|rate| in_zone(zone, rate) <= cap << SHARE_BITS).min(rate);
    let rates: Vec<u64> = zones.iter().zip(zone_caps).map(zone_rate).collect();
    candidates.iter().map(|c| share(c.weight, rates.get(c.zone).copied().unwrap_or(rate))).collect()
}

/// Binary search for the greatest rate that satisfies `holds`, which must be monotonic and true for 0.
fn greatest(holds: impl Fn(u64) -> bool) -> u64 {
    let mut low = 0;
    let mut high = RATE_MAX;
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if holds(middle) { low = middle } else { high = middle - 1 }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(partitions: u32, replicas: u32, nodes: &[(u16, usize)]) -> Vec<u32> {
        let zones = nodes.iter().map(|(_, zone)| zone + 1).max().unwrap_or(0);
        let mut sizes = vec![0; zones];
        nodes.iter().for_each(|(_, zone)| sizes[*zone] += 1);
        let candidates: Vec<QuotaCandidate> = nodes
            .iter()
            .map(|(weight, zone)| QuotaCandidate { weight: *weight, zone: *zone, held: 0 })
            .collect();
        quotas(partitions, replicas, &candidates, &sizes)
    }

    #[test]
    fn shares_follow_weights_within_the_limits() {
        assert_eq!(of(256, 1, &[(100, 0)]), [256]);
        assert_eq!(of(256, 3, &[(100, 0), (100, 0), (100, 0)]), [256, 256, 256]);
        assert_eq!(of(256, 1, &[(100, 0), (300, 0)]), [64, 192]);
        assert_eq!(of(8, 1, &[(1, 0), (1, 0), (1, 0)]), [3, 3, 2]);
        // A weight of 1000 in 1200 exceeds one replica per partition, so the other nodes get the excess.
        assert_eq!(of(256, 2, &[(1000, 0), (100, 0), (100, 0)]), [256, 128, 128]);
        // Three zones, three replicas: each zone holds each partition once, whatever its weight.
        assert_eq!(of(64, 3, &[(100, 0), (100, 0), (100, 1), (100, 2)]), [32, 32, 64, 64]);
        // Two zones, three replicas: at most two of each partition in a zone.
        assert_eq!(of(64, 3, &[(100, 0), (100, 0), (100, 0), (100, 0), (100, 1)]), [32, 32, 32, 32, 64]);
    }

    #[test]
    fn remainder_goes_to_the_member_that_already_holds_more() {
        let candidate = |held| QuotaCandidate { weight: 100, zone: 0, held };
        for most in 0..3 {
            let candidates = [0, 1, 2].map(|at| candidate(if at == most { 3 } else { 2 }));
            let shares = quotas(7, 1, &candidates, &[3]);
            assert_eq!(shares, [0, 1, 2].map(|at| if at == most { 3 } else { 2 }));
        }
    }

    #[test]
    fn join_raises_the_quota_of_no_other_member() {
        let mut candidates: Vec<QuotaCandidate> = Vec::new();
        for (size, weight) in (1..=120).zip([50, 100, 200, 100].into_iter().cycle()) {
            candidates.push(QuotaCandidate { weight, zone: 0, held: 0 });
            for (candidate, quota) in quotas(1024, 1, &candidates, &[size]).into_iter().enumerate() {
                let held = core::mem::replace(&mut candidates[candidate].held, quota);
                assert!(held == 0 || quota <= held, "{held} became {quota} at {size} members");
            }
        }
    }

    #[test]
    fn zone_limit_spreads_replicas_evenly() {
        let limits: &[(u32, &[u32], u32)] = &[
            (3, &[5], 3),
            (3, &[1, 1, 1], 1),
            (3, &[9, 9], 2),
            (5, &[2, 2, 2], 2),
            (5, &[1, 1, 9], 3),
            (2, &[4, 4, 4], 1),
        ];
        for (replicas, sizes, limit) in limits {
            assert_eq!(zone_limit(*replicas, sizes), *limit, "{replicas} in {sizes:?}");
        }
    }
}
