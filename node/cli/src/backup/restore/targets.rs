//! Prepares the keyspaces of a restore: checks the existing ones, and creates the missing ones.

use super::creation::CreationIntent;
use super::fitness::Demand;
use super::quota::DeferredQuota;
use crate::bulk::preflight;
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::siblings::KeyModel;
use crate::definition;
use crate::failure::{Failure, FailureKind};
use crate::output;
use crate::ring_error::explain;
use anser_client::keyspaces::{ChangeError, Keyspace, KeyspaceOption, Properties, Replicas};
use anser_client::linearizable::Mode;
use anser_client::{Client, ErrorKind, KeyspaceName, Level, RingError};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Most attempts to create a keyspace. Each adapts one data centre or level.
const CREATE_ATTEMPTS_MAX: usize = 64;

/// A keyspace that is ready to receive keys.
#[derive(Clone, Debug)]
pub(super) struct RestoreTarget {
    pub name: KeyspaceName,
    /// Whether this restore created it, or an interrupted one that left it empty.
    pub is_created: bool,
    pub model: KeyModel,
    pub intent: CreationIntent,
    pub quota: Option<DeferredQuota>,
}

/// The work that makes one keyspace ready. It can be repeated after any failure.
pub(super) struct TargetPreparation<'a> {
    pub client: &'a Client,
    pub definition: &'a SavedKeyspace,
    /// The keyspace as it was checked; `None` if it was missing.
    pub existing: Option<&'a SavedKeyspace>,
    pub demand: Demand,
    pub overwrite: bool,
    pub level: Level,
    /// Whether an earlier attempt has created the keyspace, or has had an unknown outcome.
    pub may_have_created: AtomicBool,
    /// Whether this restore, or an interrupted one, has given the keyspace the other options of its backup.
    pub owes_quota: AtomicBool,
    pub intent: CreationIntent,
}

/// Fails if one of the `existing` keyspaces is a target, and holds keys.
pub(super) async fn require_empty(
    client: &Client,
    existing: &[SavedKeyspace],
    definitions: &[SavedKeyspace],
    level: Level,
) -> Result<(), Failure> {
    for SavedKeyspace { name, .. } in definitions {
        if existing.iter().any(|known| known.name == *name) && holds_keys(client, name, level).await? {
            let line = format!(
                "keyspace {name} already holds keys; nothing changed; pass --overwrite to replace the keys in \
                 the backup, or choose another keyspace with --keyspace and --into"
            );
            return Err(Failure::new(FailureKind::Conflict, line));
        }
    }
    Ok(())
}

impl TargetPreparation<'_> {
    /// Creates or adopts the keyspace, and reports the properties that differ from its definition.
    pub async fn run(&self) -> Result<RestoreTarget, Failure> {
        let TargetPreparation { client, definition, level, .. } = *self;
        let name = definition.name.clone();
        let is_created = match self.existing {
            None => self.create().await?,
            Some(existing) if self.intent.is_resumed && is_made_from(existing, definition) => {
                self.complete(existing).await?
            }
            Some(existing) => self.adopt(existing).await.map(|()| false)?,
        };
        require_level(client, &name, level).await?;
        let all = preflight::definitions(client).await?;
        let actual = all.iter().find(|known| known.name == name).unwrap_or(definition);
        let quota = self.deferred_quota(actual);
        let mut eventual = actual.clone();
        eventual.options.extend(quota.as_ref().map(|quota| quota.option));
        if let Some(differences) = differences(&eventual, definition) {
            output::note(&format!("keyspace {name} differs from the backup: {differences}"));
        }
        if definition.is_linearizable && !actual.is_linearizable {
            output::note(&format!(
                "warning: keyspace {name} is not linearizable, so it has no revisions and no conditional writes"
            ));
        }
        Ok(RestoreTarget {
            name,
            is_created,
            model: KeyModel::of(actual),
            intent: self.intent.clone(),
            quota,
        })
    }

    /// The quota that is left to set. One that the keyspace already has stays.
    fn deferred_quota(&self, actual: &SavedKeyspace) -> Option<DeferredQuota> {
        let bytes = self.definition.options.quota_bytes()?;
        let intent = self.intent.of_quota();
        if actual.options.quota_bytes().is_some() {
            intent.remove();
            return None;
        }
        let option = KeyspaceOption::Quota(Some(bytes));
        self.owes_quota.load(Ordering::Relaxed).then(|| DeferredQuota {
            keyspace: actual.name.clone(),
            option,
            intent,
        })
    }

    /// Sets the backup's options, except for the quota. If the cluster or the certificate does not allow
    /// that, the difference is reported.
    async fn restore_options(&self) -> Result<(), Failure> {
        let TargetPreparation { client, definition, .. } = *self;
        let mut options = definition.options.clone();
        if options.quota_bytes().is_some() {
            self.intent.of_quota().store();
            self.owes_quota.store(true, Ordering::Relaxed);
            options.extend([KeyspaceOption::Quota(None)]);
        }
        if options.is_empty() {
            return Ok(());
        }
        match client.set_keyspace_options(&definition.name, options.as_slice()).await {
            Err(RingError::NotAllowed | RingError::OldMembers(_)) => Ok(()),
            result => explain(client, result).await,
        }
    }

    /// Creates the keyspace with the closest properties that the cluster accepts. Returns false if a
    /// concurrent restore has created it, which only `overwrite` allows.
    async fn create(&self) -> Result<bool, Failure> {
        let TargetPreparation { client, definition, .. } = *self;
        let mut properties = definition.properties.clone();
        self.intent.store();
        let mut result = self.request_creation(properties.clone()).await;
        for _ in 1..CREATE_ATTEMPTS_MAX {
            match &result {
                Err(RingError::Refused(ChangeError::KeyspaceExists(_))) if self.overwrite => {
                    return Ok(false);
                }
                Err(RingError::Refused(refusal)) if adapt(&mut properties, refusal) => {}
                _ => break,
            }
            result = self.request_creation(properties.clone()).await;
        }
        let created = explain(client, result).await;
        // An operator may answer a refusal by creating the keyspace.
        if created.is_err() && !self.may_have_created.load(Ordering::Relaxed) {
            self.intent.remove();
        }
        created.map_err(|failure| failure.at("cannot create it"))?;
        self.restore_options().await?;
        restore_feed(client, definition).await.map(|()| true)
    }

    /// Sets what an interrupted creation has left unset. Returns whether the keyspace is still empty.
    async fn complete(&self, existing: &SavedKeyspace) -> Result<bool, Failure> {
        let TargetPreparation { client, definition, level, .. } = *self;
        if existing.options.is_empty() {
            self.restore_options().await?;
        }
        if existing.feed_ms.is_none() {
            restore_feed(client, definition).await?;
        }
        Ok(!holds_keys(client, &existing.name, level).await?)
    }

    /// `default` cannot be created, so it takes the backup's properties if it is empty and was never altered.
    /// The properties of a linearizable keyspace were not chosen for an available one.
    async fn adopt(&self, existing: &SavedKeyspace) -> Result<(), Failure> {
        let TargetPreparation { client, definition, level, .. } = *self;
        let alterable = |properties| Properties { replicas: None, conflicts: None, ..properties };
        let mut properties = alterable(definition.properties.clone());
        // The collections were found to fit the present setting.
        if self.demand.keys.with_collections > 0 {
            properties.blind = existing.properties.blind;
        }
        let has_nothing_new = properties == alterable(existing.properties.clone())
            && definition.feed_ms.is_none()
            && definition.options.is_empty();
        let mut initial = SavedKeyspace::new(&Keyspace::first(), Mode::Available);
        // The properties are altered last.
        if self.intent.is_resumed {
            initial.feed_ms = existing.feed_ms;
            initial.options.clone_from(&existing.options);
        }
        if *existing != initial
            || definition.is_linearizable
            || has_nothing_new
            || holds_keys(client, &existing.name, level).await?
        {
            return Ok(());
        }
        self.intent.store();
        self.restore_options().await?;
        restore_feed(client, definition).await?;
        let mut result = client.alter_keyspace(&existing.name, properties.clone()).await;
        // Once for the read level, and once for the write level.
        for _ in 0..2 {
            if matches!(&result, Err(RingError::Refused(refusal)) if adapt(&mut properties, refusal)) {
                result = client.alter_keyspace(&existing.name, properties.clone()).await;
            }
        }
        match result {
            // Restoring the data needs no operator's certificate. The difference is reported.
            Err(RingError::NotAllowed) => Ok(()),
            result => explain(client, result).await,
        }
    }

    /// Succeeds too if the keyspace exists because of an earlier attempt.
    async fn request_creation(&self, properties: Properties) -> Result<(), RingError> {
        let SavedKeyspace { name, is_grouped, .. } = self.definition;
        let result =
            definition::create(self.client, name, self.definition.mode(), *is_grouped, properties).await;
        if matches!(result, Ok(()) | Err(RingError::Unknown)) {
            self.may_have_created.store(true, Ordering::Relaxed);
        }
        match result {
            Err(RingError::Refused(ChangeError::KeyspaceExists(_)))
                if self.may_have_created.load(Ordering::Relaxed) =>
            {
                Ok(())
            }
            result => result,
        }
    }
}

/// Fails if the keyspace has too few replicas ever to meet `level`. The writes report other errors.
async fn require_level(client: &Client, name: &KeyspaceName, level: Level) -> Result<(), Failure> {
    match client.keyspace(name.as_str()).entry("any key").level(level).await {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            Err(Failure::from(error).and("no key was written"))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(super) async fn holds_keys(client: &Client, name: &KeyspaceName, level: Level) -> Result<bool, Failure> {
    let first =
        client.keyspace(name.as_str()).scan().keys_only().all_reachable().level(level).limit(1).next().await;
    Ok(first.transpose().map_err(|error| Failure::from(error).at(format_args!("keyspace {name}")))?.is_some())
}

/// Turns the feed on if the backup has one, unless the cluster or the certificate does not allow that. The
/// difference is then reported.
async fn restore_feed(client: &Client, definition: &SavedKeyspace) -> Result<(), Failure> {
    let Some(retention_ms) = definition.feed_ms else { return Ok(()) };
    match client.set_feed(&definition.name, Some(Duration::from_millis(retention_ms))).await {
        Err(RingError::NotAllowed | RingError::OldMembers(_)) => Ok(()),
        result => explain(client, result).await,
    }
}

/// Whether a keyspace can be the result of creating `definition`, with any [adaptation](adapt).
fn is_made_from(existing: &SavedKeyspace, definition: &SavedKeyspace) -> bool {
    let fixed = |saved: &SavedKeyspace| {
        let properties = Properties { replicas: None, read: None, write: None, ..saved.properties.clone() };
        (properties, saved.is_linearizable, saved.is_grouped)
    };
    existing.name != KeyspaceName::default() && fixed(existing) == fixed(definition)
}

/// Changes the properties that do not fit this cluster. Returns false if the refusal has another cause.
fn adapt(properties: &mut Properties, refusal: &ChangeError) -> bool {
    let before = properties.clone();
    match (refusal, &mut properties.replicas) {
        (ChangeError::UnknownDc(_), Some(Replicas::Table(counts))) => {
            properties.replicas = counts.iter().map(|(_, count)| *count).max().map(Replicas::PerDc);
        }
        (ChangeError::TooFewNodes { dc, there, .. }, Some(replicas)) => {
            let there = u8::try_from(*there).unwrap_or(u8::MAX);
            match replicas {
                Replicas::Table(counts) => {
                    counts.iter_mut().filter(|(name, _)| name == dc).for_each(|(_, count)| *count = there);
                }
                // The default of three replicas is accepted on fewer nodes, and is reached as nodes join.
                Replicas::PerDc(3..) if there < 3 => properties.replicas = None,
                Replicas::PerDc(count) => *count = there,
            }
        }
        (ChangeError::UnmeetableLevel { asked, .. }, _) => {
            for level in [&mut properties.read, &mut properties.write] {
                *level = level.map(|level| if level == *asked { Level::All } else { level });
            }
        }
        _ => {}
    }
    *properties != before
}

/// The properties in which `actual` differs from `wanted`, if any.
fn differences(actual: &SavedKeyspace, wanted: &SavedKeyspace) -> Option<String> {
    let [actual, wanted] = [actual, wanted].map(|one| {
        definition::KeyspaceSpec {
            keyspace: one.keyspace(),
            mode: one.mode(),
            is_grouped: one.is_grouped,
            feed: one.feed_ms.map(Duration::from_millis),
            options: one.options.clone(),
        }
        .document()
    });
    let text = |value: &serde_json::Value| value.to_string().replace('"', "").replace("null", "off");
    let differences = wanted.as_object()?.iter().filter_map(|(name, wanted)| {
        let actual = actual.get(name).filter(|actual| *actual != wanted)?;
        Some(format!("{name} is {} instead of {}", text(actual), text(wanted)))
    });
    Some(differences.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::keyspaces::DcName;

    fn dc(name: &str) -> DcName {
        DcName::new(name).unwrap()
    }

    #[test]
    fn replication_is_adapted_to_the_data_centres_and_their_sizes() {
        let table = |eu| Replicas::Table(vec![(dc("eu"), eu), (dc("us"), 2)]);
        let too_few = |there| ChangeError::TooFewNodes { dc: dc("eu"), there, asked: 5 };
        for (replicas, refusal, expected) in [
            (table(5), ChangeError::UnknownDc(dc("us")), Some(Replicas::PerDc(5))),
            (table(5), too_few(4), Some(table(4))),
            (Replicas::PerDc(5), too_few(4), Some(Replicas::PerDc(4))),
            (Replicas::PerDc(5), too_few(1), None),
            (Replicas::PerDc(2), too_few(1), Some(Replicas::PerDc(1))),
        ] {
            let mut properties = Properties { replicas: Some(replicas), ..Properties::default() };
            assert!(adapt(&mut properties, &refusal));
            assert_eq!(properties.replicas, expected);
        }
    }

    #[test]
    fn unmeetable_level_becomes_all_and_other_refusals_are_final() {
        let levels =
            |read| Properties { read: Some(read), write: Some(Level::Count(1)), ..Properties::default() };
        let mut properties = levels(Level::Count(4));
        assert!(!adapt(&mut properties, &ChangeError::TooManyKeyspaces));
        assert!(adapt(&mut properties, &ChangeError::UnmeetableLevel { asked: Level::Count(4), there: 3 }));
        assert_eq!(properties, levels(Level::All));
    }

    #[test]
    fn differences_name_both_values() {
        let wanted = Keyspace { replicas: Replicas::PerDc(5), ttl_ms: Some(60_000), ..Keyspace::first() };
        let wanted = SavedKeyspace::new(&wanted, Mode::Available);
        assert_eq!(differences(&wanted, &SavedKeyspace::new(&wanted.keyspace(), Mode::Available)), None);
        let text = differences(&SavedKeyspace::new(&Keyspace::first(), Mode::Available), &wanted).unwrap();
        assert_eq!(text, "replicas is 3 instead of 5, ttl is off instead of 1m");
    }
}
