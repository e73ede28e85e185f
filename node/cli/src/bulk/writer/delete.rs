//! Deletes a key unless it has been written since a given time.
//!
//! Invariant: the delete depends on the read that found the key old, so a write between the two survives.

use super::context_clock;
use super::target::BulkKeyspace;
use crate::bulk::siblings::KeyModel;
use crate::failure::{Failure, FailureKind};
use anser_client::{Error, Key, KeyspaceHandle};
use anser_model::{Hlc, Token};

/// Most reads of a key that changes each time without getting newer, as while its replicas converge.
const READS_MAX: u32 = 3;

/// The result of one read and delete.
enum Verdict {
    Gone,
    Newer,
    Changed,
    /// The time of the latest change is unknown, so the key was kept.
    Undated,
}

/// Deletes the key. Fails with [`FailureKind::Conflict`] only if it was written at or after `time_ms`, by the
/// cluster's clock.
pub(super) async fn if_older(target: &BulkKeyspace, key: &Key, time_ms: u64) -> Result<(), Failure> {
    let model = target.model().await?;
    for _ in 0..READS_MAX {
        match target.retry(false, || attempt(&target.keyspace, model, key, time_ms)).await {
            Ok(Verdict::Gone) => return Ok(()),
            Ok(Verdict::Newer) => {
                return Err(Failure::new(FailureKind::Conflict, "it was written after the command began"));
            }
            Ok(Verdict::Undated) => {
                return Err(Failure::usage(
                    "the time of the key's last write cannot be read, so it was not deleted; use the \
                     cluster's release of `anser`",
                ));
            }
            Ok(Verdict::Changed) => {}
            Err(error) => match Failure::from(error) {
                Failure { kind: FailureKind::Conflict, .. } => {}
                failure => return Err(failure),
            },
        }
    }
    Err(Failure::new(FailureKind::Unavailable, "the key kept changing, and was not deleted"))
}

async fn attempt(
    keyspace: &KeyspaceHandle,
    model: KeyModel,
    key: &Key,
    time_ms: u64,
) -> Result<Verdict, Error> {
    let Some(observed) = keyspace.observe(key).await? else { return Ok(Verdict::Gone) };
    if model == KeyModel::Register {
        if Hlc(observed.get()).ms() >= time_ms {
            return Ok(Verdict::Newer);
        }
    } else {
        let entry = keyspace.entry(key).await?;
        if entry.versions.is_empty() {
            return Ok(Verdict::Gone);
        }
        let Some(newest) = context_clock::newest(&entry.context) else { return Ok(Verdict::Undated) };
        if newest.ms() >= time_ms {
            return Ok(Verdict::Newer);
        }
        // A context spares concurrent writes on every replica. Counters and collections have none.
        if model == KeyModel::Siblings && !Token::is_read_only(&entry.context) {
            return keyspace.delete(key).context(entry.context).await.map(|_| Verdict::Gone);
        }
    }
    Ok(if keyspace.delete_observed(key, observed).await? { Verdict::Gone } else { Verdict::Changed })
}
