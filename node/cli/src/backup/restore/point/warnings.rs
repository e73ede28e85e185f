//! The warnings that precede a restore's first write. None of them changes its exit status.

use super::part::{PartSelection, SelectedKeyspace, SelectionOptions};
use super::plan::is_future;
use super::segments::header_of;
use crate::backup::repository::search::{Loss, last_point};
use crate::backup::repository::{GAP_MS_MIN, SiteChange};
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use crate::output;
use anser_model::{KeyspaceId, KeyspaceName};
use indicatif::HumanDuration;
use std::collections::BTreeSet;
use std::time::Duration;

/// Not a refusal, since the writer's clock may have been ahead.
pub(super) fn of_future_time(options: &SelectionOptions) {
    let now_ms = options.clock.now_ms();
    if options.query.before_ms.is_some_and(|before_ms| before_ms > now_ms) {
        let now = output::utc_ms(now_ms);
        output::note(&format!("warning: --before is in the future, as it is now {now}; check its time zone"));
    }
}

/// Set if the writers have gone on without the access rules, which were last saved at `saved_ms`, or never if
/// that is 0.
pub(super) fn of_old_rules(parts: &[PartSelection], saved_ms: u64) -> Option<String> {
    let periods = parts.iter().flat_map(|part| &part.views).filter_map(|view| view.period);
    let last_ms = periods.map(|period| period.last_ms).max()?;
    (saved_ms > 0 && last_ms.saturating_sub(saved_ms) > GAP_MS_MIN).then(|| {
        format!(
            "warning: the grants and revocations were last saved at {}, since later writers had no operator's \
             certificate; they may admit a name that was revoked since; check `anser access list`",
            output::utc_ms(saved_ms)
        )
    })
}

/// The reasons why the restored points can lack writes that the user expects.
pub(super) fn of_points(part: &PartSelection, options: &SelectionOptions) -> Vec<String> {
    let mut warnings = Vec::new();
    let leading = part.leading().map_or(0, |(number, _)| number);
    for view in part.views.iter().filter(|view| view.has_misdated_point && view.number >= leading) {
        warnings.push(format!(
            "warning: generation {} has a later point whose true time is unknown, since its writer's clock \
             was behind; it is not restored",
            view.number
        ));
    }
    let requested_ms = options.requested_ms();
    let in_part =
        if part.part() == BackupPart::ALL { String::new() } else { format!(", part {}", part.part()) };
    for keyspace in part.keyspaces(options) {
        let reasons = [
            gap(part, &keyspace, requested_ms),
            site_change(part, &keyspace),
            unread(part, &keyspace),
            future(&keyspace, options.clock.now_ms()),
            overlap(&keyspace),
            expiry(part, &keyspace),
        ];
        for reason in reasons.into_iter().flatten() {
            warnings.push(format!("warning: keyspace {}{in_part}: {reason}", keyspace.definition.name));
        }
    }
    warnings
}

fn gap(part: &PartSelection, keyspace: &SelectedKeyspace, requested_ms: u64) -> Option<String> {
    let ended_ms = keyspace.restored?.point.ended_ms;
    let gap_ms = Some(requested_ms.saturating_sub(ended_ms)).filter(|gap_ms| *gap_ms > GAP_MS_MIN)?;
    let is_copied = part.progress(keyspace).is_some_and(|known| known.is_copied);
    Some(format!(
        "its {} of {} is {} older than the requested time, and lacks the writes since",
        if is_copied { "copy, which has no feed," } else { "point" },
        output::utc_ms(ended_ms),
        HumanDuration(Duration::from_millis(gap_ms))
    ))
}

fn site_change(part: &PartSelection, keyspace: &SelectedKeyspace) -> Option<String> {
    let SiteChange { from, before_ms } = part.site_change(keyspace)?;
    let from = from
        .as_ref()
        .map_or("all data centres".to_owned(), |name| format!("data centre {}", name.escape_debug()));
    Some(format!(
        "its point lacks any saved writes that had not reached the data centre that was read; its last round \
         from {from} is restored by --before {}",
        output::utc_ms(*before_ms)
    ))
}

fn unread(part: &PartSelection, keyspace: &SelectedKeyspace) -> Option<String> {
    let reason =
        "some replicas or hints were not read for its point; writes that reached only those are missing";
    part.has_unread(keyspace).then(|| reason.to_owned())
}

fn future(keyspace: &SelectedKeyspace, now_ms: u64) -> Option<String> {
    let point = keyspace.restored?.point;
    is_future(point, now_ms).then(|| {
        format!(
            "its point is dated {}, which is in the future, so its true age is unknown; check the clocks",
            output::utc_ms(point.ended_ms)
        )
    })
}

fn overlap(keyspace: &SelectedKeyspace) -> Option<String> {
    let Loss::OverlappingPoints(generation) = keyspace.choice.loss else { return None };
    Some(format!(
        "its full copy can lack writes since {}, which only the damaged generation {generation} has",
        output::utc_ms(keyspace.restored?.point.started_ms)
    ))
}

fn expiry(part: &PartSelection, keyspace: &SelectedKeyspace) -> Option<String> {
    let Loss::ExpiredPoints(generation) = keyspace.choice.loss else { return None };
    Some(format!(
        "{}, perhaps because of --keep-for, so its point of {} can lack writes that were saved by the requested \
         time",
        part.view(generation)?.absence?,
        output::utc_ms(keyspace.restored?.point.ended_ms)
    ))
}

/// Names the selected keyspaces that the point does not have, although the cluster had them.
pub(super) async fn of_omitted(part: &mut PartSelection, options: &SelectionOptions) {
    let names: Vec<_> = part.definitions().flatten().map(|saved| &saved.name).collect();
    if !options.keyspaces.is_empty() && options.keyspaces.iter().all(|name| names.contains(&name)) {
        return;
    }
    if let Err(failure) = of_unsaved(part, options).await {
        output::note(&format!(
            "warning: the repository omits keyspaces whose names cannot be read: {failure}"
        ));
    }
    if let Err(failure) = of_earlier(part, options, |line| output::note(&line)).await {
        output::note(&format!("warning: older generations may have other keyspaces: {failure}"));
    }
}

/// Names the keyspaces that the writer has left out.
async fn of_unsaved(part: &mut PartSelection, options: &SelectionOptions) -> Result<(), Failure> {
    let Some((generation, state)) = part.leading() else { return Ok(()) };
    let Some(point) = last_point(state) else { return Ok(()) };
    let Some(preamble) = part.survey.preamble(generation, point.last_segment).await? else { return Ok(()) };
    for name in preamble.omitted_names(&options.identities).await? {
        if options.selects(&name) {
            output::note(&format!(
                "warning: keyspace {name} existed at that time, but the repository omits it, so it is not \
                 restored; a new repository saves it even without a feed"
            ));
        }
    }
    Ok(())
}

/// Names the keyspaces with which only earlier generations end.
pub(super) async fn of_earlier(
    part: &mut PartSelection,
    options: &SelectionOptions,
    mut warn: impl FnMut(String),
) -> Result<(), Failure> {
    let Some((leading, state)) = part.leading() else { return Ok(()) };
    let mut seen: Vec<KeyspaceId> = state.keyspaces.iter().map(|known| known.id).collect();
    let mut first_related = state.ancestry.first_generation;
    let mut names: BTreeSet<KeyspaceName> = part.definitions().flatten().map(|it| it.name.clone()).collect();
    for view in part.views.iter().rev().filter(|view| view.number < leading) {
        let generation = view.number;
        // Before a rollback, the same IDs may have had other names.
        if generation < first_related {
            seen.clear();
            first_related = view.first_related();
        }
        part.survey.first_damage(generation)?;
        let Some(state) = &view.intact_rounds else { continue };
        let mut omitted = state.saved_ids();
        omitted.retain(|id| !seen.contains(id));
        let Some(point) = last_point(state).filter(|_| !omitted.is_empty()) else { continue };
        let listing = part.survey.listing(generation).await?.clone();
        let segment = part.survey.repository.fetch(&listing, point.last_segment, None).await?;
        let header = header_of(&segment, &options.identities).await?;
        for (saved, known) in header.keyspaces.iter().zip(&state.keyspaces) {
            let name = &saved.name;
            if omitted.contains(&known.id) && options.selects(name) && names.insert(name.clone()) {
                warn(format!(
                    "warning: this point omits keyspace {name} of generation {generation}; restore that with \
                     --keyspace {name} --before {}",
                    output::utc_ms(point.ended_ms)
                ));
            }
        }
        seen.append(&mut omitted);
    }
    Ok(())
}
