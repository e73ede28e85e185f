//! The keyspaces that have a change feed, and its retention.
//!
//! A feed changes no quorum, so turning it on or off raises no epoch and outdates no plan.

use super::ChangeError;
use crate::id::KeyspaceId;
use crate::key::KeyspaceName;
use crate::ring::record::Record;

/// Rounds are a second apart, so with a shorter retention each would send the whole keyspace.
const RETENTION_MS_MIN: u64 = 1000;
const RETENTION_MS_MAX: u64 = 365 * 86_400_000;

impl Record {
    /// The retention of a keyspace's change feed. `None` if it has no feed.
    pub fn feed_retention_ms(&self, keyspace: KeyspaceId) -> Option<u64> {
        self.feeds.get(&keyspace).copied()
    }

    /// Checks that a change feed may have this retention.
    pub fn check_feed_retention(retention_ms: u64) -> Result<(), ChangeError> {
        if (RETENTION_MS_MIN..=RETENTION_MS_MAX).contains(&retention_ms) {
            return Ok(());
        }
        Err(ChangeError::Other("the retention of a feed must be between 1s and 365d".into()))
    }

    pub(super) fn change_feed(&mut self, name: &KeyspaceName, retention_ms: u64) -> Result<(), ChangeError> {
        let id = self.keyspace(name).ok_or_else(|| ChangeError::UnknownKeyspace(name.clone()))?.id;
        if retention_ms == 0 {
            self.feeds.remove(&id);
        } else {
            Record::check_feed_retention(retention_ms)?;
            self.feeds.insert(id, retention_ms);
        }
        Ok(())
    }

    /// Discards the feeds of dropped keyspaces.
    pub(super) fn reconcile_feeds(&mut self) {
        let keyspaces = &self.keyspaces;
        self.feeds.retain(|id, _| keyspaces.iter().any(|keyspace| keyspace.id == *id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::{entry, genesis};
    use crate::ring::{Change, ChangeId, Properties};

    const ORDERS: KeyspaceId = KeyspaceId(2);

    fn orders() -> KeyspaceName {
        KeyspaceName::new("orders").unwrap()
    }

    fn apply(record: &Record, change: &Change) -> Result<Option<Record>, ChangeError> {
        record.next(ChangeId(record.ring_version.0), change)
    }

    fn feed(retention_ms: u64) -> Change {
        Change::Feed { name: orders(), retention_ms }
    }

    fn without_feed() -> Record {
        let first = genesis((1..=3).map(|id| entry(id, "dc1")).collect(), 8);
        let create = Change::CreateKeyspace { name: orders(), properties: Properties::default() };
        apply(&first, &create).unwrap().unwrap()
    }

    fn with_feed() -> Record {
        apply(&without_feed(), &feed(1000)).unwrap().unwrap()
    }

    #[test]
    fn feed_lasts_until_it_is_turned_off_or_its_keyspace_is_dropped() {
        let record = with_feed();
        assert_eq!(record.feed_retention_ms(ORDERS), Some(1000));
        assert_eq!(record.since, without_feed().since);
        assert_eq!(
            record.events_since(&without_feed(), 0, None)[0].description,
            "altered keyspace orders feed=1s"
        );
        assert_eq!(apply(&record, &feed(1000)), Ok(None));
        assert!(apply(&record, &feed(0)).unwrap().unwrap().feeds.is_empty());
        let dropped = apply(&record, &Change::DropKeyspace { name: orders() }).unwrap().unwrap();
        assert!(dropped.feeds.is_empty());
        assert_eq!(apply(&dropped, &feed(1000)), Err(ChangeError::UnknownKeyspace(orders())));
    }

    #[test]
    fn feed_retention_is_bounded() {
        for retention_ms in [RETENTION_MS_MIN - 1, RETENTION_MS_MAX + 1] {
            assert!(matches!(apply(&without_feed(), &feed(retention_ms)), Err(ChangeError::Other(_))));
        }
    }

    #[test]
    fn feeds_have_their_golden_bytes_and_are_validated() {
        let mut record = with_feed();
        let bytes = record.encode();
        assert_eq!(bytes[0], 10);
        assert!(bytes.ends_with(&[1, 2, 0xe8, 7]));
        assert_eq!(Record::decode(&bytes).as_ref(), Ok(&record));
        assert_eq!(record.redacted().encode()[0], 2);
        for invalid in [(ORDERS, 0), (KeyspaceId(3), 1000)] {
            record.feeds = [invalid].into();
            assert!(Record::decode(&record.encode()).is_err());
        }
    }
}
