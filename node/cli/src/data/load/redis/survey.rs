//! Finds out what a server supports, and which of its data the copy of one database leaves out.
//!
//! Hosted servers and restricted users often lack `INFO`, so every question here is optional.

use super::connection::{Connection, ReadError};
use redis::cmd;

/// What is known of a database before its keys are read.
#[derive(Clone, Default)]
pub(super) struct Survey {
    pub keys: Option<u64>,
    /// Whether the server reports absolute expiry times, as Redis does from 7.0.
    pub has_exact_expiry: bool,
    /// Whether single fields of hashes may have expiry times, which Anser cannot store.
    pub may_expire_fields: bool,
    pub warnings: Vec<String>,
}

impl Survey {
    pub fn take(connection: &mut Connection, database: u32) -> Result<Survey, ReadError> {
        let info: String = connection.try_call(cmd("INFO"))?.unwrap_or_default();
        if info.contains("cluster_enabled:1") {
            // Without this, a replica redirects every read.
            connection.try_call::<()>(cmd("READONLY"))?;
        }
        let own_line = info.lines().find(|line| database_of(line) == Some(database)).unwrap_or_default();
        let has_no_field_ttl =
            own_line.split(',').any(|count| ["subexpiry=0", "keys_with_volatile_items=0"].contains(&count));
        Ok(Survey {
            keys: connection.try_call(cmd("DBSIZE"))?,
            has_exact_expiry: has_command(connection, "PEXPIRETIME")?,
            may_expire_fields: !has_no_field_ttl && has_command(connection, "HPTTL")?,
            warnings: info.lines().filter_map(|line| warning(line, database)).collect(),
        })
    }
}

/// Sends the command without arguments, since the user may have no access to a key that is made up.
fn has_command(connection: &mut Connection, name: &str) -> Result<bool, ReadError> {
    match connection.call::<()>(cmd(name)) {
        Err(ReadError::Refused(reason)) => Ok(reason.contains("wrong number of arguments")),
        reply => reply.map(|()| true),
    }
}

/// The number in a line of `INFO` such as `db3:keys=10,expires=0`.
fn database_of(line: &str) -> Option<u32> {
    line.strip_prefix("db")?.split_once(":keys=")?.0.parse().ok()
}

fn warning(line: &str, database: u32) -> Option<String> {
    match line {
        "cluster_enabled:1" => {
            Some("this server has only its share of a cluster's keys; load each primary in turn".to_owned())
        }
        "master_link_status:down" => Some("this replica has lost its primary, so it may be stale".to_owned()),
        _ => database_of(line)
            .filter(|other| *other != database)
            .map(|other| format!("database {other} also has keys; it needs a command of its own")),
    }
}
