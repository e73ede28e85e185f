//! Applies the choice of points to one part: names its keyspaces, and plans the reading of the selected ones.
//!
//! Invariant: a linearizable keyspace is restored to a round only if the user has asked for that.

use super::plan::{KeyspacePoint, RestorePlan};
use super::rules::{DamagedRules, RulesUse, SegmentRules};
use super::segments::header_of;
use crate::backup::format::BackupHeader;
use crate::backup::repository::search::{
    Choice, Damage, GenerationView, Loss, NoChoice, PointChoice, PointQuery, StoredPoint, Survey, choose,
    end_ms,
};
use crate::backup::repository::{
    AgeIdentity, KeyspaceProgress, Progress, Repository, SegmentKind, SiteChange,
};
use crate::backup::restore::access::SavedRules;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::clock::NodesClock;
use crate::failure::Failure;
use anser_client::KeyspaceName;
use anser_client::access::AccessList;
use anser_model::KeyspaceId;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

/// What the user wants to restore.
pub(super) struct SelectionOptions {
    pub query: PointQuery,
    pub per_key: bool,
    /// False if the user has named the parts.
    pub needs_all_parts: bool,
    /// Empty for all.
    pub keyspaces: Vec<KeyspaceName>,
    pub identities: Vec<AgeIdentity>,
    pub rules: RulesUse,
    pub overwrites: bool,
    pub scratch: PathBuf,
    pub clock: NodesClock,
}

/// The choice of points in one part.
pub(super) struct PartSelection {
    pub survey: Survey,
    pub views: Vec<GenerationView>,
    pub choice: Result<Choice, NoChoice>,
    /// The newest intact header of the requested time.
    header: Option<BackupHeader>,
    definitions: BTreeMap<KeyspaceId, SavedKeyspace>,
}

/// A selected keyspace in one part.
#[derive(Clone, Debug)]
pub(super) struct SelectedKeyspace {
    pub id: KeyspaceId,
    pub definition: SavedKeyspace,
    pub kind: SegmentKind,
    pub choice: PointChoice,
    pub has_round: bool,
    /// The point to which it is restored; `None` if it is left out.
    pub restored: Option<StoredPoint>,
}

impl SelectedKeyspace {
    /// Identifies it among the parts, of which only some may have followed a rollback of the cluster.
    pub fn identity(&self) -> (KeyspaceId, KeyspaceName) {
        (self.id, self.definition.name.clone())
    }
}

impl SelectionOptions {
    /// The time whose state the user expects.
    pub fn requested_ms(&self) -> u64 {
        self.query.before_ms.unwrap_or(u64::MAX).min(self.clock.now_ms())
    }

    pub fn selects(&self, name: &KeyspaceName) -> bool {
        self.keyspaces.is_empty() || self.keyspaces.contains(name)
    }
}

impl PartSelection {
    pub async fn open(repository: Repository, options: &SelectionOptions) -> Result<PartSelection, Failure> {
        let mut part = PartSelection {
            survey: Survey::open(repository).await?,
            views: Vec::new(),
            choice: Err(NoChoice::NoPoint),
            header: None,
            definitions: BTreeMap::new(),
        };
        part.choose(options).await?;
        Ok(part)
    }

    pub fn part(&self) -> BackupPart {
        self.survey.repository.part
    }

    /// Chooses the points around the known damage, and reads the definitions of their keyspaces.
    pub async fn choose(&mut self, options: &SelectionOptions) -> Result<(), Failure> {
        // Each further pass follows the discovery of a damaged segment, so the loop ends.
        loop {
            self.views = self.survey.views(options.query).await?;
            self.choice = choose(&self.views, options.query);
            if !self.read_definitions(&options.identities).await? {
                return Ok(());
            }
        }
    }

    /// Reads headers until each keyspace has a definition. Returns whether it has found new damage instead.
    async fn read_definitions(&mut self, identities: &[AgeIdentity]) -> Result<bool, Failure> {
        let Ok(choice) = &self.choice else { return Ok(false) };
        let leading = self.views.iter().filter(|view| view.number == choice.leading);
        let saved = leading.filter_map(|view| Some((view.number, view.saved.as_ref()?)));
        let first = self.view(choice.leading).map_or(0, GenerationView::first_related);
        let intact = self.views.iter().rev().filter(|view| view.number >= first).flat_map(|view| {
            [&view.intact_rounds, &view.intact_exacts].into_iter().flatten().map(|state| (view.number, state))
        });
        for (generation, state) in saved.chain(intact) {
            let is_undefined = |known: &KeyspaceProgress| {
                !self.definitions.contains_key(&known.id)
                    && choice.keyspaces.iter().any(|it| it.id == known.id)
            };
            let Some(round) = state.newest_round.filter(|_| state.keyspaces.iter().any(is_undefined)) else {
                continue;
            };
            let listing = self.survey.listing(generation).await?.clone();
            match self.survey.repository.fetch(&listing, round.last_segment, None).await {
                Ok(segment) => {
                    // The header has the definitions, and the preamble the IDs, in the same order.
                    let header = header_of(&segment, identities).await?;
                    for (saved, known) in header.keyspaces.iter().zip(&segment.preamble.progress.keyspaces) {
                        self.definitions.entry(known.id).or_insert_with(|| saved.clone());
                    }
                    self.header.get_or_insert(header);
                }
                Err(error) => {
                    if self.survey.add_damage(Damage::of(generation, round.last_segment, error)?).await? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// The definitions of the keyspaces of the requested time. `None` if only damaged segments have one.
    pub fn definitions(&self) -> impl Iterator<Item = Option<&SavedKeyspace>> {
        let keyspaces = self.choice.iter().flat_map(|choice| &choice.keyspaces);
        keyspaces.map(|keyspace| self.definitions.get(&keyspace.id))
    }

    /// The selected keyspaces, with the points that they are restored to.
    pub fn keyspaces(&self, options: &SelectionOptions) -> Vec<SelectedKeyspace> {
        self.choice.as_ref().map(|choice| self.select(choice, options)).unwrap_or_default()
    }

    /// What another query would restore of the selected keyspaces.
    pub async fn try_query(
        &mut self,
        query: PointQuery,
        options: &SelectionOptions,
    ) -> Result<Result<Vec<SelectedKeyspace>, NoChoice>, Failure> {
        let views = self.survey.views(query).await?;
        Ok(choose(&views, query).map(|choice| self.select(&choice, options)))
    }

    fn select(&self, choice: &Choice, options: &SelectionOptions) -> Vec<SelectedKeyspace> {
        let mut selected = Vec::new();
        for keyspace in &choice.keyspaces {
            let definition = self.definitions.get(&keyspace.id);
            let Some(definition) = definition.filter(|saved| options.selects(&saved.name)) else { continue };
            let is_exact = definition.is_linearizable && !options.per_key;
            let kind = if is_exact { SegmentKind::Exact } else { SegmentKind::Round };
            let choice = keyspace.of_kind(kind);
            // An older state than the requested one must not replace live keys.
            let is_withheld = options.overwrites && matches!(choice.loss, Loss::LastPoint(_));
            selected.push(SelectedKeyspace {
                id: keyspace.id,
                definition: definition.clone(),
                kind,
                choice,
                has_round: keyspace.round.intact.is_some(),
                restored: choice.intact.filter(|_| !is_withheld),
            });
        }
        selected
    }

    /// The state of the generation that lists the keyspaces of the requested time.
    pub fn leading(&self) -> Option<(u64, &Progress)> {
        let number = self.choice.as_ref().ok()?.leading;
        Some((number, self.view(number)?.saved.as_ref()?))
    }

    pub fn view(&self, generation: u64) -> Option<&GenerationView> {
        self.views.iter().find(|view| view.number == generation)
    }

    /// A keyspace's state in the generation from which it is restored.
    pub fn progress(&self, keyspace: &SelectedKeyspace) -> Option<&KeyspaceProgress> {
        let state = self.view(keyspace.restored?.generation)?.intact(keyspace.kind)?;
        state.keyspaces.iter().find(|known| known.id == keyspace.id)
    }

    /// The change of the data centre that precedes a keyspace's point, while the repository has older points.
    pub fn site_change(&self, keyspace: &SelectedKeyspace) -> Option<&SiteChange> {
        let change = self.progress(keyspace)?.site_change.as_ref()?;
        let oldest_ms =
            self.views.iter().filter_map(|view| view.period).map(|period| period.first_ms).min()?;
        (oldest_ms..keyspace.restored?.point.ended_ms).contains(&change.before_ms).then_some(change)
    }

    /// Whether a keyspace's point can lack acknowledged writes. A majority has those of a linearizable one.
    pub fn has_unread(&self, keyspace: &SelectedKeyspace) -> bool {
        !keyspace.definition.is_linearizable
            && self.progress(keyspace).is_some_and(|known| known.unread.in_round)
    }

    /// Whether a keyspace's point has all of its keys in this part at the requested time.
    pub fn is_complete(&self, keyspace: &SelectedKeyspace) -> bool {
        keyspace.restored.is_some()
            && keyspace.choice.loss == Loss::Nothing
            && self.site_change(keyspace).is_none()
            && !self.has_unread(keyspace)
    }

    /// A plan for each generation that is read, from the newest on.
    pub async fn plans(
        &mut self,
        options: &SelectionOptions,
        is_complete: impl Fn(&SelectedKeyspace) -> bool,
    ) -> Result<Vec<RestorePlan>, Failure> {
        let mut plans: BTreeMap<u64, RestorePlan> = BTreeMap::new();
        for keyspace in self.keyspaces(options) {
            let Some(StoredPoint { generation, point }) = keyspace.restored else { continue };
            let mut plan = match plans.remove(&generation) {
                Some(plan) => plan,
                None => self.empty_plan(generation, &options.identities).await?,
            };
            let planned = KeyspacePoint {
                name: keyspace.definition.name.clone(),
                index: plan.header.keyspaces.len(),
                kind: keyspace.kind,
                point,
                is_complete: is_complete(&keyspace),
                has_unread: self.has_unread(&keyspace),
                site_changed_ms: self.site_change(&keyspace).map(|change| change.before_ms),
                cluster_id: plan.header.cluster_id.clone(),
                id: keyspace.id,
                part: self.part(),
                generation,
                is_copied: self.progress(&keyspace).is_some_and(|known| known.is_copied),
                selected_ms: options.clock.now_ms(),
                lag_ms: options.requested_ms().saturating_sub(point.started_ms),
            };
            plan.keyspaces.insert(keyspace.id, planned);
            plan.header.keyspaces.push(keyspace.definition);
            plan.header.started_at_ms = plan.header.started_at_ms.max(point.started_ms);
            plans.insert(generation, plan);
        }
        Ok(plans.into_values().rev().collect())
    }

    async fn empty_plan(
        &mut self,
        generation: u64,
        identities: &[AgeIdentity],
    ) -> Result<RestorePlan, Failure> {
        let header = self.header.clone().ok_or_else(|| Failure::bug("a point has no header"))?;
        let first_round = self.view(generation).and_then(|view| view.intact_rounds.as_ref()?.first_round);
        Ok(RestorePlan {
            repository: self.survey.repository.clone(),
            generation: self.survey.listing(generation).await?.clone(),
            identities: identities.to_vec(),
            header: BackupHeader {
                started_at_ms: 0,
                keyspaces: Vec::new(),
                access: AccessList::default(),
                ..header
            },
            keyspaces: BTreeMap::new(),
            first_round_end: first_round.map_or(0, |point| point.last_segment),
            damage: OnceLock::new(),
        })
    }

    /// The rules that the point's last round has.
    pub fn rules_of_point(&self) -> SavedRules {
        self.header.as_ref().map(|header| SavedRules::of_segment(header, 0)).unwrap_or_default()
    }

    /// The access rules to restore or to advise. `damaged` gets the newer rules that cannot be read.
    pub async fn rules(
        &mut self,
        options: &SelectionOptions,
        damaged: &mut Vec<DamagedRules>,
    ) -> Result<SavedRules, Failure> {
        let of_point = self.rules_of_point();
        if options.rules == RulesUse::Report {
            return Ok(of_point);
        }
        let repository = self.survey.repository.clone();
        let leading = self.leading().map(|(generation, state)| (generation, state.access));
        // Without a point, no rollback follows it.
        let (generation, access) = leading.unwrap_or((u64::MAX - 1, None));
        let later = SegmentRules::since(&repository, generation, &options.identities, damaged).await?;
        let keyspaces: Vec<_> = self.keyspaces(options).iter().map(SelectedKeyspace::identity).collect();
        let mut rules = of_point;
        if let Some(access) = access
            && later.first().is_some_and(|first| first.need_earlier(generation, &keyspaces))
        {
            let listing = self.survey.listing(generation).await?;
            // Older rules can have a grant that was withdrawn before the point.
            let on_damage = |rules| damaged.push(rules);
            let saved =
                SegmentRules::at(&repository, listing, access.segment, &options.identities, on_damage)
                    .await?;
            rules = saved.map_or(rules, |saved| saved.rules);
        }
        Ok(later.iter().fold(rules, |earlier, next| next.completed(&earlier, generation, &keyspaces)))
    }

    /// The end of the last point before the rollback of the cluster that precedes the chosen points.
    pub fn rolled_back_ms(&self) -> Option<u64> {
        let first = self.leading()?.1.ancestry.first_generation;
        let earlier = self.views.iter().filter(|view| view.number < first);
        earlier
            .filter_map(|view| {
                end_ms(view.intact_rounds.as_ref()?).max(view.intact_exacts.as_ref().and_then(end_ms))
            })
            .max()
    }
}
