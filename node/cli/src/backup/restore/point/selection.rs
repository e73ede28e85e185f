//! Selects the points of all parts, verifies them, and chooses again around the damage that it finds.
//!
//! Invariant (I-391): if a selected keyspace does not get its last point of the requested time, or the access
//! rules of that time are lost, the restore ends with a failure. A time is advised only after the choice has
//! been tried with it.

use super::part::{PartSelection, SelectedKeyspace, SelectionOptions};
use super::rules::{DamagedRules, RulesUse};
use super::{OpenedPoint, VerifiedPoints, warnings};
use crate::backup::repository::Repository;
use crate::backup::repository::search::{Loss, NoChoice, PointQuery};
use crate::backup::restore::access::SavedRules;
use crate::bulk::saved::BackupPart;
use crate::clock::NodesClock;
use crate::failure::Failure;
use crate::output;
use anser_model::{KeyspaceId, KeyspaceName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The points of a restore, before they are verified.
pub struct PointSelection {
    options: SelectionOptions,
    parts: Vec<PartSelection>,
    /// The newest access rules of any part.
    rules: SavedRules,
    /// Describes the proven loss of newer rules, if they were saved by the requested time.
    lost_rules: Option<String>,
}

impl PointSelection {
    /// Fails if nothing can be restored, or if the request is unclear.
    pub(super) async fn open(
        repositories: Vec<Repository>,
        options: SelectionOptions,
    ) -> Result<PointSelection, Failure> {
        let mut selection =
            PointSelection { options, parts: Vec::new(), rules: SavedRules::default(), lost_rules: None };
        for repository in repositories {
            let mut part = PartSelection::open(repository, &selection.options).await?;
            if let Err(reason) = part.choice
                && reason.newer_claimant().is_some()
            {
                return Err(in_part(&part, Failure::usage(refusal(&part, reason, &selection.options)?)));
            }
            warnings::of_omitted(&mut part, &selection.options).await;
            selection.parts.push(part);
        }
        selection.require_keyspaces()?;
        selection.require_point().await?;
        selection.select_rules().await?;
        Ok(selection)
    }

    async fn select_rules(&mut self) -> Result<(), Failure> {
        let restores = self.options.rules == RulesUse::Restore;
        let mut of_parts = Vec::new();
        let mut damaged = Vec::new();
        let mut has_failed = false;
        for part in &mut self.parts {
            match part.rules(&self.options, &mut damaged).await {
                Ok(rules) => of_parts.push(rules),
                Err(failure) if restores => return Err(failure.at("the newest grants and revocations")),
                // This costs only the advice.
                Err(_) => {
                    has_failed = true;
                    of_parts.push(part.rules_of_point());
                }
            }
        }
        let intact_ms = of_parts.iter().map(|rules| rules.time_ms).max().unwrap_or(0);
        self.rules = SavedRules::newest(of_parts).unwrap_or_default();
        self.rules.may_be_outdated = has_failed || !damaged.is_empty();
        if !restores {
            return Ok(());
        }
        // Rules of a later time only cause a warning, so that a time before the damage can be restored.
        let requested_ms = self.options.query.before_ms.unwrap_or(u64::MAX);
        let lost = damaged.iter().find(|rules| rules.is_proven && rules.time_ms <= requested_ms);
        self.lost_rules = lost.map(DamagedRules::statement);
        if damaged.is_empty() {
            warnings::of_old_rules(&self.parts, intact_ms).iter().for_each(|line| output::note(line));
        }
        damaged.into_iter().for_each(DamagedRules::warn);
        for warning in &self.rules.warnings {
            output::note(&format!("warning: {warning}; see `anser access`"));
        }
        Ok(())
    }

    /// Reads every segment that the points need, and prints the warnings about them.
    pub async fn verify(mut self, clock: NodesClock) -> Result<VerifiedPoints, Failure> {
        self.options.clock = clock;
        warnings::of_future_time(&self.options);
        // Each further pass follows the discovery of a damaged segment, so the loop ends.
        let points = loop {
            if let Some(points) = self.verify_points().await? {
                break points;
            }
            self.require_point().await?;
        };
        for part in &self.parts {
            warnings::of_points(part, &self.options).iter().for_each(|line| output::note(line));
        }
        // A running writer adds points, and a repeated restore must not mix two of them.
        if let Some(options) = self.repetition().await? {
            output::note(&format!("to repeat this restore, pass {options}"));
        }
        Ok(VerifiedPoints { points, shortfall: self.shortfall().await? })
    }

    /// Returns `None` if it has found damage, and has chosen again.
    async fn verify_points(&mut self) -> Result<Option<Vec<OpenedPoint>>, Failure> {
        let complete = self.complete_keyspaces();
        let mut points = Vec::new();
        let mut rules = Some(self.rules.clone());
        for part in &mut self.parts {
            for plan in part.plans(&self.options, |keyspace| complete.contains(&keyspace.identity())).await? {
                let plan = Arc::new(plan);
                match OpenedPoint::verify(Arc::clone(&plan), self.options.scratch.clone()).await {
                    Ok(point) => {
                        points.push(OpenedPoint { rules: rules.take().unwrap_or_default(), ..point })
                    }
                    Err(failure) => {
                        let Some(damage) = plan.damage.get() else { return Err(in_part(part, failure)) };
                        if !part.survey.add_damage(damage.clone()).await? {
                            return Err(failure);
                        }
                        output::note(&format!("warning: {failure}; looking for intact points"));
                        part.choose(&self.options).await?;
                        return Ok(None);
                    }
                }
            }
        }
        Ok(Some(points))
    }

    /// The keyspaces that get all that was saved for the requested time, in every part of the repository.
    fn complete_keyspaces(&self) -> BTreeSet<(KeyspaceId, KeyspaceName)> {
        let mut counts: BTreeMap<(KeyspaceId, KeyspaceName), u16> = BTreeMap::new();
        for part in &self.parts {
            for keyspace in part.keyspaces(&self.options).iter().filter(|it| part.is_complete(it)) {
                *counts.entry(keyspace.identity()).or_default() += 1;
            }
        }
        counts.retain(|_, count| self.parts.iter().all(|part| part.part().count == *count));
        counts.into_keys().collect()
    }

    fn keyspaces(&self) -> Vec<SelectedKeyspace> {
        self.parts.iter().flat_map(|part| part.keyspaces(&self.options)).collect()
    }

    /// Fails if a named keyspace did not exist at the requested time.
    fn require_keyspaces(&self) -> Result<(), Failure> {
        let definitions = self.parts.iter().flat_map(PartSelection::definitions);
        let names: Option<BTreeSet<&str>> = definitions.map(|saved| Some(saved?.name.as_str())).collect();
        // Without all definitions, the shortfall explains what is missing.
        let Some(names) = names.filter(|names| !names.is_empty()) else { return Ok(()) };
        let Some(name) = self.options.keyspaces.iter().find(|name| !names.contains(name.as_str())) else {
            return Ok(());
        };
        Err(Failure::usage(format!(
            "this point has no keyspace {name}; it has {}; if {name} was dropped, pass --before with a time at \
             which it existed",
            names.into_iter().collect::<Vec<_>>().join(", ")
        )))
    }

    async fn require_point(&mut self) -> Result<(), Failure> {
        let shortfall = self.shortfall().await?;
        let keyspaces = self.keyspaces();
        // A repetition with `--per-key` gives such a keyspace, but would find the others already filled.
        let needs_per_key =
            |it: &SelectedKeyspace| it.restored.is_none() && it.has_round && it.choice.loss == Loss::Nothing;
        if keyspaces.iter().any(|keyspace| keyspace.restored.is_some())
            && !keyspaces.iter().any(needs_per_key)
        {
            return Ok(());
        }
        Err(shortfall.unwrap_or_else(|| Failure::usage("the point has no keyspace")))
    }

    /// What the restore cannot give. The outer error is the failure of a request, which may not recur.
    async fn shortfall(&mut self) -> Result<Option<Failure>, Failure> {
        let mut statements = Vec::new();
        for part in &self.parts {
            let of_part = shortfall_of(part, &self.options)?;
            statements.extend(of_part.into_iter().map(|line| in_part(part, Failure::usage(line)).line));
        }
        statements.extend(self.missing_parts());
        statements.extend(self.lost_rules.clone());
        if statements.is_empty() {
            return Ok(None);
        }
        if let Some(options) = self.intact_time().await? {
            statements.push(format!("the newest intact state is restored by {options}"));
        } else if let Some(options) = self.time_before_rollback().await? {
            statements.push(format!("the state before the cluster's rollback is restored by {options}"));
        }
        Ok(Some(Failure::usage(statements.join("; "))))
    }

    /// Writers may use a URL each, so a part is lost only if another's writer has found it here (I-483).
    fn missing_parts(&self) -> Option<String> {
        let states = self.parts.iter().filter_map(PartSelection::leading);
        let found = states.map(|(_, progress)| progress.parts_found).max()?;
        if found <= self.parts.len() {
            return None;
        }
        let count = self.parts.first().filter(|_| self.options.needs_all_parts)?.part().count;
        let first = (1..=count).find(|number| self.parts.iter().all(|part| part.part().number != *number))?;
        Some(format!(
            "the repository has had {found} parts, but now has only {}, so the keys of part {first}/{count} are not \
             restored; if it has been moved, name the remaining parts with --part",
            self.parts.len()
        ))
    }

    /// The options for the latest time at which no selected keyspace is damaged, if one is now.
    async fn intact_time(&mut self) -> Result<Option<String>, Failure> {
        let is_damaged = |keyspace: &SelectedKeyspace| matches!(keyspace.choice.loss, Loss::LastPoint(_));
        let fallbacks = self.keyspaces().into_iter().filter(is_damaged).filter_map(|it| it.choice.intact);
        let times_ms: BTreeSet<u64> = fallbacks.map(|stored| stored.point.ended_ms).collect();
        for time_ms in times_ms.into_iter().rev() {
            if let Some((options, keyspaces)) = self.try_time(time_ms).await?
                && !keyspaces.iter().any(is_damaged)
            {
                return Ok(Some(options));
            }
        }
        Ok(None)
    }

    /// The options for the last time before a rollback of the cluster, if a keyspace has had no point since.
    async fn time_before_rollback(&mut self) -> Result<Option<String>, Failure> {
        let is_unsaved = self.keyspaces().iter().any(|keyspace| !keyspace.has_round);
        let time_ms = self.parts.iter().filter_map(PartSelection::rolled_back_ms).max();
        let Some(time_ms) = time_ms.filter(|_| is_unsaved) else { return Ok(None) };
        Ok(self.try_time(time_ms).await?.map(|(options, _)| options))
    }

    /// The options that select the same points again.
    async fn repetition(&mut self) -> Result<Option<String>, Failure> {
        let points = |keyspaces: &[SelectedKeyspace]| {
            keyspaces.iter().filter_map(|it| Some((it.id, it.restored?))).collect::<Vec<_>>()
        };
        let chosen = points(&self.keyspaces());
        let last_ms = chosen.iter().map(|(_, stored)| stored.point.ended_ms).max().unwrap_or(0);
        let tried = self.try_time(last_ms).await?;
        Ok(tried.filter(|(_, keyspaces)| points(keyspaces) == chosen).map(|(options, _)| options))
    }

    /// The options for a time, and what they would restore. `None` if a part has no point then.
    async fn try_time(&mut self, time_ms: u64) -> Result<Option<(String, Vec<SelectedKeyspace>)>, Failure> {
        let mut query = PointQuery { before_ms: Some(time_ms), ..self.options.query };
        let has_one_part = self.parts.len() == 1;
        let mut keyspaces = Vec::new();
        for part in &mut self.parts {
            let mut tried = part.try_query(query, &self.options).await?;
            if let Some(newer) = tried.as_ref().err().and_then(|reason| reason.newer_claimant())
                && has_one_part
            {
                query.generation = Some(newer);
                tried = part.try_query(query, &self.options).await?;
            }
            let Ok(of_part) = tried else { return Ok(None) };
            keyspaces.extend(of_part);
        }
        let generation = query.generation.map(|number| format!(" --generation {number}")).unwrap_or_default();
        Ok(Some((format!("--before {}{generation}", output::utc_ms(time_ms)), keyspaces)))
    }
}

/// A statement for each cause that keeps selected keyspaces of a part from their last points.
fn shortfall_of(part: &PartSelection, options: &SelectionOptions) -> Result<Vec<String>, Failure> {
    let choice = match &part.choice {
        Ok(choice) => choice,
        Err(reason) => return Ok(vec![refusal(part, *reason, options)?]),
    };
    let mut statements = Vec::new();
    // The consequences of each generation's damage.
    let mut damaged: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    let keyspaces = part.keyspaces(options);
    for keyspace in &keyspaces {
        let name = &keyspace.definition.name;
        match (keyspace.choice.loss, keyspace.restored) {
            (Loss::LastPoint(generation), Some(stored)) => {
                let time = output::utc_ms(stored.point.ended_ms);
                let consequence = format!("keyspace {name} has only its state of {time}");
                damaged.entry(generation).or_default().push(consequence);
            }
            (Loss::LastPoint(generation), None) => {
                damaged.entry(generation).or_default().push(format!("keyspace {name} is not restored"));
            }
            (_, Some(_)) => {}
            (_, None) if keyspace.has_round => statements.push(format!(
                "keyspace {name} is not restored, since it has no exact point by that time; pass --per-key, \
                 which can restore part of a transaction"
            )),
            (_, None) => statements.push(format!(
                "keyspace {name} is not restored, since its first copy was unfinished at that time"
            )),
        }
    }
    let unnamed = part.definitions().filter(Option::is_none).count();
    if unnamed > 0 && (options.keyspaces.is_empty() || keyspaces.len() < options.keyspaces.len()) {
        let consequence = format!("{unnamed} of the keyspaces can be neither named nor restored");
        damaged.entry(choice.leading).or_default().push(consequence);
    }
    for (generation, consequences) in damaged {
        statements.push(format!("{}, so {}", damage_in(part, generation)?, consequences.join(", and ")));
    }
    Ok(statements)
}

/// Explains why a part has no point.
fn refusal(part: &PartSelection, reason: NoChoice, options: &SelectionOptions) -> Result<String, Failure> {
    let listing = "`anser backup --repository URL --list` shows the times that each generation covers";
    Ok(match (reason, options.query.generation) {
        (NoChoice::NoPoint, None) => format!("the repository has no restore point by that time; {listing}"),
        (NoChoice::NoPoint, Some(number)) => {
            format!("generation {number} has no restore point by that time; {listing}")
        }
        (NoChoice::Damaged(generation), _) => {
            format!(
                "{}, and no intact point precedes it; put the original back",
                damage_in(part, generation)?
            )
        }
        (NoChoice::Ambiguous { older, newer }, _) => format!(
            "generations {older} and {newer} both claim that time, since a writer's clock was wrong; pass \
             --generation {older} if the clock was behind when generation {newer} began, or --generation \
             {newer} if it had been ahead until then; {listing}"
        ),
        (NoChoice::Doubtful { generation, behind_ms }, _) => format!(
            "the writer's clock had jumped back by {} seconds, so the point may be from after that time; pass \
             --generation {generation} if the jump corrected the clock; if it was a fault, also subtract it from \
             --before; {listing}",
            behind_ms.div_ceil(1000)
        ),
    })
}

/// Describes a generation's first damage. Fails if the generation could not be read.
fn damage_in(part: &PartSelection, generation: u64) -> Result<String, Failure> {
    let damage = part.survey.first_damage(generation)?;
    let absence = part.view(generation).and_then(|view| view.absence).map(|absence| absence.to_string());
    let description = damage.map(|it| it.description.clone()).or(absence);
    Ok(description.unwrap_or_else(|| format!("generation {generation} is damaged")))
}

fn in_part(part: &PartSelection, failure: Failure) -> Failure {
    if part.part() == BackupPart::ALL { failure } else { failure.at(format_args!("part {}", part.part())) }
}
