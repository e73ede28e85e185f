//! Finds out what a server supports, and which of its data the copy of one database leaves out.
//!
//! Hosted servers and restricted users lack some commands, so every question here is optional.

use super::connection::ReadError;
use super::info::ReplicationStatus;
use super::link::RedisLink;
use crate::failure::{Failure, FailureKind};
use redis::{Value, cmd};

/// The key of the commands that only test whether the server knows them. It need not exist.
const PROBED_KEY: &str = "anser-load-probe";

/// What is known of a server before its keys are read.
pub(super) struct ServerSurvey {
    /// Whether the server reports absolute expiry times, as Redis does from 7.0.
    pub has_exact_expiry: bool,
    /// Whether single fields of hashes may have expiry times, which Anser cannot store.
    pub may_expire_fields: bool,
    pub warnings: Vec<String>,
}

impl ServerSurvey {
    pub fn take(link: &mut RedisLink) -> Result<ServerSurvey, Failure> {
        let database = link.server.url.database;
        let mut warnings = Vec::from_iter(replica_warning(link)?.map(str::to_owned));
        for other in link.info.databases().filter(|other| *other != database) {
            warnings.push(format!("database {other} also has keys; it needs a command of its own"));
        }
        if has_functions(link)? {
            let warning = "the source has functions, which are not copied; Anser has no FCALL, so use EVAL";
            warnings.push(warning.to_owned());
        }
        let counts = link.info.field(&format!("db{database}")).unwrap_or_default();
        let has_no_field_ttl =
            counts.split(',').any(|count| ["subexpiry=0", "keys_with_volatile_items=0"].contains(&count));
        Ok(ServerSurvey {
            has_exact_expiry: has_command(link, "PEXPIRETIME", &[])?,
            may_expire_fields: !has_no_field_ttl && has_command(link, "HPTTL", &["FIELDS", "1", "field"])?,
            warnings,
        })
    }
}

/// Sends a read of a made-up key.
fn has_command(link: &mut RedisLink, name: &str, arguments: &[&str]) -> Result<bool, ReadError> {
    link.run(|connection| connection.knows(cmd(name).arg(PROBED_KEY).arg(arguments).take()))
}

fn has_functions(link: &mut RedisLink) -> Result<bool, ReadError> {
    if let Some(libraries) = link.info.number("number_of_libraries") {
        return Ok(libraries > 0);
    }
    let list = || cmd("FUNCTION").arg("LIST").take();
    let libraries: Option<Vec<Value>> = link.run(|connection| connection.try_call(list()))?;
    Ok(libraries.is_some_and(|libraries| !libraries.is_empty()))
}

fn replica_warning(link: &RedisLink) -> Result<Option<&'static str>, Failure> {
    match link.info.replication() {
        ReplicationStatus::Disconnected => Ok(Some("this replica has lost its primary, so it may be stale")),
        ReplicationStatus::Unknown if link.keys.is_none_or(|keys| keys == 0) => Err(Failure::new(
            FailureKind::Unavailable,
            "the source is an empty replica that may not have synced; give the user +info, or load from the \
             primary",
        )),
        ReplicationStatus::Unknown => {
            Ok(Some("this replica may be stale; give the user +info to have that checked"))
        }
        ReplicationStatus::Current | ReplicationStatus::Unsynced => Ok(None),
    }
}
