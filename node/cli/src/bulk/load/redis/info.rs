//! What a server says about itself. Hosted servers and restricted users often lack `INFO`; `HELLO`, which
//! every user may send, then tells at least whether the server is a replica or a node of a cluster.

use super::connection::{ReadError, SourceConnection};
use crate::failure::{Failure, FailureKind};
use redis::{Value, cmd};
use std::collections::BTreeMap;

/// The fields of `INFO`.
#[derive(Default)]
pub(super) struct SourceInfo(BTreeMap<String, String>);

/// How a server's data relates to that of its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicationStatus {
    /// It is a primary, or a replica that follows one.
    Current,
    /// It has not received its primary's data since it started, or is receiving it anew.
    Unsynced,
    /// It had synced, and has lost its primary since.
    Disconnected,
    /// It is a replica, and tells no more.
    Unknown,
}

impl SourceInfo {
    pub fn read(connection: &mut SourceConnection) -> Result<SourceInfo, ReadError> {
        if let Some(text) = connection.try_call::<String>(cmd("INFO"))? {
            return Ok(SourceInfo::parse(&text));
        }
        let hello: BTreeMap<String, Value> =
            connection.try_call(cmd("HELLO").arg(2).take())?.unwrap_or_default();
        let says = |name, text: &str| hello.get(name) == Some(&Value::BulkString(text.into()));
        let role = if says("role", "replica") { "slave" } else { "master" };
        Ok(SourceInfo::parse(&format!("role:{role}\ncluster_enabled:{}", u8::from(says("mode", "cluster")))))
    }

    pub fn parse(text: &str) -> SourceInfo {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        SourceInfo(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn number(&self, name: &str) -> Option<i64> {
        self.field(name)?.parse().ok()
    }

    /// The numbers of the databases that have keys.
    pub fn databases(&self) -> impl Iterator<Item = u32> {
        self.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok())
    }

    pub fn is_cluster(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
    }

    pub fn replication(&self) -> ReplicationStatus {
        if self.field("role") != Some("slave") {
            return ReplicationStatus::Current;
        }
        // A link that was never up has been down for -1 seconds or, before Redis 6.2, since 1970.
        let uptime_s = self.number("uptime_in_seconds").unwrap_or(i64::MAX);
        let was_up =
            self.number("master_link_down_since_seconds").is_some_and(|s| (0..=uptime_s).contains(&s));
        match self.field("master_link_status") {
            None => ReplicationStatus::Unknown,
            Some("up") => ReplicationStatus::Current,
            Some(_) if was_up && self.field("master_sync_in_progress") != Some("1") => {
                ReplicationStatus::Disconnected
            }
            Some(_) => ReplicationStatus::Unsynced,
        }
    }

    /// Fails for a replica whose data says nothing about that of its primary.
    pub fn require_synced(&self) -> Result<(), Failure> {
        if self.replication() != ReplicationStatus::Unsynced {
            return Ok(());
        }
        let line = "the source is a replica that has not synced with its primary; wait until `INFO replication` \
                    shows master_link_status:up, or load from the primary";
        Err(Failure::new(FailureKind::Unavailable, line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_counts_as_synced_only_if_its_link_has_been_up() {
        let down = "role:slave uptime_in_seconds:60 master_link_status:down master_link_down_since_seconds";
        for (fields, expected) in [
            ("role:master".to_owned(), ReplicationStatus::Current),
            ("role:slave master_link_status:up".to_owned(), ReplicationStatus::Current),
            ("role:slave".to_owned(), ReplicationStatus::Unknown),
            (format!("{down}:0"), ReplicationStatus::Disconnected),
            (format!("{down}:5 master_sync_in_progress:1"), ReplicationStatus::Unsynced),
            (format!("{down}:-1"), ReplicationStatus::Unsynced),
            (format!("{down}:1800000000"), ReplicationStatus::Unsynced),
        ] {
            let info = SourceInfo::parse(&fields.replace(' ', "\r\n"));
            assert_eq!(info.replication(), expected, "{fields}");
            assert_eq!(info.require_synced().is_err(), expected == ReplicationStatus::Unsynced);
        }
    }
}
