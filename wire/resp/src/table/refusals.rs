//! The Redis commands that the gateway refuses, each with the reason and a remedy.

use crate::error_reply::ErrorClass::{self, Probe, Unsupported};
use crate::errors::{error_of, excerpt};
use crate::frame::Frame;
use bytes::Bytes;

/// Commands that are refused for one reason.
pub(super) struct RefusedCommands {
    /// The names, separated by spaces.
    names: &'static str,
    pub reason: &'static str,
    pub remedy: &'static str,
    class: ErrorClass,
}

impl RefusedCommands {
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    pub fn frame(&self, name: &[u8], subcommand: Option<&Bytes>) -> Frame {
        // Clients compare this text to detect a standalone server.
        if self.names == CLUSTER {
            return error_of(self.class, "This instance has cluster support disabled");
        }
        let subcommand = subcommand.map(|name| format!(" {}", excerpt(name))).unwrap_or_default();
        let name = (excerpt(name) + &subcommand).to_ascii_uppercase();
        error_of(self.class, format_args!("{name} is not supported: {}; {}", self.reason, self.remedy))
    }
}

const CLUSTER: &str = "cluster asking readonly readwrite";

pub(super) static REFUSALS: &[RefusedCommands] = &[
    RefusedCommands {
        names: "move",
        reason: "a transaction stays within one keyspace",
        remedy: "read the key, write it in the other database, and delete it",
        class: Unsupported,
    },
    RefusedCommands {
        names: "sort sort_ro lcs bitop",
        reason: "the gateway does not compute this result",
        remedy: "read the values, and compute it in the client",
        class: Unsupported,
    },
    RefusedCommands {
        names: "ssubscribe sunsubscribe spublish pubsub|shardchannels pubsub|shardnumsub",
        reason: "channels are not sharded",
        remedy: "use SUBSCRIBE and PUBLISH",
        class: Unsupported,
    },
    RefusedCommands {
        names: "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
                georadiusbymember_ro geosearch geosearchstore",
        reason: "Anser has no geospatial indexes",
        remedy: "store geohashes as the scores of a sorted set",
        class: Unsupported,
    },
    RefusedCommands {
        names: "pfdebug pfselftest",
        reason: "they test the internals of Redis",
        remedy: "read a sketch with GET",
        class: Unsupported,
    },
    RefusedCommands {
        names: "hexpire hpexpire hexpireat hpexpireat hexpiretime hpexpiretime httl hpttl hpersist hgetex hsetex",
        reason: "only whole keys expire",
        remedy: "use EXPIRE, with one key per field",
        class: Unsupported,
    },
    RefusedCommands {
        names: "function|load function|delete function|dump function|restore function|kill function|stats \
                fcall fcall_ro",
        reason: "Anser stores no functions",
        remedy: "use EVAL",
        class: Unsupported,
    },
    RefusedCommands {
        names: "script|kill script|debug",
        reason: "scripts cannot be interrupted",
        remedy: "wait for the script's time limit",
        class: Unsupported,
    },
    RefusedCommands {
        names: "dump restore restore-asking migrate save bgsave bgrewriteaof lastsave",
        reason: "Anser does not use the file formats of Redis",
        remedy: "use `anser backup` and `anser restore`",
        class: Unsupported,
    },
    RefusedCommands {
        names: "client|tracking client|trackinginfo client|caching client|getredir",
        reason: "the gateway sends no invalidation messages",
        remedy: "turn off client-side caching",
        class: Unsupported,
    },
    RefusedCommands {
        names: "client|kill client|pause client|unpause client|unblock client|reply",
        reason: "the gateway has no such control over connections",
        remedy: "omit the command, or close the connection in the client",
        class: Probe,
    },
    RefusedCommands {
        names: "config|set config|rewrite",
        reason: "Anser has neither the settings of Redis nor keyspace notifications",
        remedy: "omit the command; to follow a key, use `anser watch`",
        class: Unsupported,
    },
    RefusedCommands {
        names: "config|resetstat",
        reason: "statistics cannot be reset",
        remedy: "subtract an earlier reading",
        class: Unsupported,
    },
    RefusedCommands {
        names: "acl",
        reason: "Anser has its own access control",
        remedy: "use `anser access`",
        class: Unsupported,
    },
    RefusedCommands {
        names: "monitor slowlog latency memory|doctor memory|malloc-stats memory|purge memory|stats \
                object debug lolwut command|getkeysandflags",
        reason: "it inspects the internals of Redis",
        remedy: "use `anser cluster status` and the node's metrics",
        class: Probe,
    },
    RefusedCommands {
        names: "replicaof slaveof replconf sync psync failover shutdown swapdb module",
        reason: "it administers a Redis server",
        remedy: "use the `anser` command line",
        class: Unsupported,
    },
    RefusedCommands {
        names: "sentinel|failover sentinel|monitor sentinel|remove sentinel|reset sentinel|set sentinel|ckquorum",
        reason: "every node is a master, and none is elected",
        remedy: "use `anser cluster status`",
        class: Unsupported,
    },
    RefusedCommands {
        names: CLUSTER,
        reason: "every node serves every key",
        remedy: "connect with a standalone client",
        class: Probe,
    },
];

#[cfg(test)]
mod tests {
    use super::{Bytes, Frame};

    #[test]
    fn refusal_of_keyspace_notifications_names_no_setting() {
        let request = ["CONFIG", "SET", "notify-keyspace-events", "Ex"].map(Bytes::from);
        let Err(Frame::Error(error)) = crate::parse(&request, 0) else { panic!("expected a refusal") };
        let text = error.to_string();
        assert!(text.contains("keyspace notifications") && !text.contains("configuration file"), "{text}");
    }
}
