//! Suggests the Anser equivalent of a command name known from other stores and tools.

/// Foreign command names, and the command to suggest for them.
const SYNONYMS: [(&[&str], &str); 18] = [
    (&["write", "insert", "add", "update", "upsert", "save", "create"], "anser put KEY VALUE"),
    (&["read", "fetch", "show", "cat", "query", "select", "find"], "anser get KEY"),
    (&["delete", "remove", "rm", "unset", "erase", "drop"], "anser del KEY"),
    (&["keys", "ls", "count"], "anser scan"),
    (&["incr", "incrby", "decr", "increment"], "anser counter add KEY N"),
    (&["hash", "hset", "hget", "hgetall"], "anser map"),
    (&["sadd", "srem", "smembers"], "anser set"),
    (&["zset", "zadd", "zrange", "sorted_set"], "anser sorted-set"),
    (&["lpush", "rpush", "lrange", "queue"], "anser list"),
    (&["status", "stat", "info", "members", "nodes", "ring", "ping"], "anser cluster status"),
    (&["start", "run", "up"], "anser dev"),
    (&["serve", "server", "daemon"], "anser node --config FILE"),
    (&["import", "mset"], "anser load FILE"),
    (&["dump", "snapshot", "bgsave"], "anser backup FILE"),
    (&["benchmark", "perf"], "anser bench"),
    (&["check", "fsck", "verify"], "anser store check DIR"),
    (&["revoke", "grant", "acl", "auth", "permissions"], "anser access"),
    (&["ca", "cert", "certificate", "certificates", "tls"], "anser certs"),
];

/// The command to suggest for an unknown command name, if any.
pub(super) fn for_unknown_command(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    SYNONYMS.iter().find(|(words, _)| words.contains(&word.as_str())).map(|(_, command)| *command)
}

/// The advice for a usage error in a command whose name means something else in other stores.
pub(super) fn for_misused_command(error: &str) -> Option<&'static str> {
    let usage = error.lines().find_map(|line| line.strip_prefix("Usage: "))?;
    match usage.split(' ').nth(1)? {
        "set" => Some("see `anser set --help`, or write a plain value with `anser put KEY VALUE`"),
        "list" => Some("see `anser list --help`, or list the keys of a keyspace with `anser scan`"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn synonyms_are_not_commands_and_suggest_real_ones() {
        let cli = crate::Cli::command();
        let commands: Vec<&str> = cli.get_subcommands().map(clap::Command::get_name).collect();
        for (words, suggestion) in SYNONYMS {
            assert!(words.iter().all(|word| !commands.contains(word)), "{words:?}");
            assert!(
                suggestion.split(' ').nth(1).is_some_and(|command| commands.contains(&command)),
                "{suggestion}"
            );
        }
        assert_eq!(for_unknown_command("DELETE"), Some("anser del KEY"));
        assert_eq!(for_unknown_command("gett"), None);
    }
}
