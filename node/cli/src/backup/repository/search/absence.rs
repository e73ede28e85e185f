//! Finds the generations that are missing or have lost their last segments. Performs no I/O.
//!
//! Invariant (I-391): an absence counts as a loss only if a later generation records the segments, and no
//! writer's `--keep-for` can have deleted them. Deliberately absent: a check of the generations before the
//! oldest one, which an operator may delete.

use super::choice::{Absence, GenerationExtent, GenerationView};

/// Marks the views whose absent segments may hold a point of the requested time, and adds one for each gap in
/// the numbers.
pub(super) fn mark(views: &mut Vec<GenerationView>, before_ms: u64, now_ms: u64) {
    views.retain(|view| view.extent.is_none_or(|extent| extent.last_segment > 0));
    let mut missing = Vec::new();
    for (older, newer) in views.iter().zip(views.iter().skip(1)) {
        if older.number + 1 < newer.number {
            let extent = Some(GenerationExtent::default());
            missing.push(GenerationView { number: newer.number - 1, extent, ..GenerationView::default() });
        }
    }
    views.append(&mut missing);
    views.sort_by_key(|view| view.number);
    let mut rest = views.as_mut_slice();
    while let Some((view, later)) = rest.split_first_mut() {
        view.absence = find(view, later, before_ms, now_ms);
        if let Some(absence) = view.absence {
            view.hides_points |= absence.is_loss;
            view.has_expired_points = !absence.is_loss;
        }
        rest = later;
    }
}

fn find(view: &GenerationView, later: &[GenerationView], before_ms: u64, now_ms: u64) -> Option<Absence> {
    let GenerationExtent { last_segment, ended_ms, .. } = view.extent?;
    let lineages = later.iter().filter_map(|later| later.extent?.lineage);
    let recorded = lineages.filter(|it| it.generation == view.number).max_by_key(|it| it.last_segment);
    let is_whole = last_segment > 0 && recorded.is_none_or(|it| it.last_segment <= last_segment);
    if is_whole || before_ms <= ended_ms {
        return None;
    }
    let is_loss = recorded.is_some_and(|it| !may_have_expired(it.last_ms, later, now_ms));
    Some(Absence { generation: view.number, last_segment, is_loss })
}

/// Whether a writer of the `later` generations may have deleted one that ended at `last_ms`.
fn may_have_expired(last_ms: u64, later: &[GenerationView], now_ms: u64) -> bool {
    // A generation that is dated ahead has ended by the time that a corrected one is complete.
    let corrected = later.iter().filter_map(|view| view.period).filter(|it| it.epoch > 0);
    let last_ms = corrected.filter_map(|it| it.complete_ms).fold(last_ms, u64::min);
    // This machine's clock may be behind.
    let now_ms = later.iter().filter_map(|view| view.period).map(|it| it.last_ms).fold(now_ms, u64::max);
    let mut present = later.iter().filter(|view| view.extent.is_none_or(|extent| extent.last_segment > 0));
    present.any(|view| match view.extent.and_then(|extent| extent.lineage) {
        Some(lineage) => {
            lineage.keep_for_ms.is_some_and(|period_ms| last_ms.saturating_add(period_ms) <= now_ms)
        }
        // Release 0.6.0 does not record its retention.
        None => true,
    })
}
