//! Tells a call that moves data from one that adds data, by the sizes of its keys.
//!
//! Invariant (I-366): a move enlarges the data only while it consumes some, and then only by a bounded size.

use super::Workspace;
use anser_model::Key;
use anser_model::types::operation::Command;

/// The data that a move may add. A worker records a lock, times, events and a result with each job, and one
/// call can move thousands of due jobs.
const MOVE_GROWTH_BYTES_MAX: usize = 1 << 20;

impl Workspace {
    /// Whether the writes of this workspace or fork are a move: they add no data, or little while they
    /// consume a key's data. `before` is a clone from before those writes.
    pub fn is_move_since(&self, before: &Workspace) -> bool {
        let mut old_bytes = 0;
        let mut new_bytes = 0;
        let mut has_consumed = false;
        for (key, writes) in &self.writes {
            let old = before.stored_bytes(key);
            let new = self.stored_bytes(key);
            // A producer may also shrink a key, by a write that trims or replaces older data.
            has_consumed |= new < old && !writes.iter().any(Command::stores_data);
            old_bytes += old;
            new_bytes += new;
        }
        let growth_bytes_max = if has_consumed { MOVE_GROWTH_BYTES_MAX } else { 0 };
        new_bytes <= old_bytes + growth_bytes_max
    }

    fn stored_bytes(&self, key: &Key) -> usize {
        self.state.entry(key).map_or(0, |entry| key.as_bytes().len() + entry.value.payload_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::{MOVE_GROWTH_BYTES_MAX, Workspace};
    use crate::tests::{ENVIRONMENT, step};
    use crate::{LoadedKeys, WorkspaceLimits};

    /// I-366: a script or block commits while no majority has disk space only if it adds no data, or at most
    /// 1 MiB while it shrinks a key to which it adds nothing. Also checked by
    /// `full_disks_refuse_only_the_calls_that_do_more_than_move_data`.
    #[test]
    fn call_is_a_move_if_it_adds_nothing_or_little_while_it_consumes() {
        let part = "x".repeat(512);
        let results =
            (0..=MOVE_GROWTH_BYTES_MAX / part.len()).map(|number| format!("; SET result:{number} {part}"));
        let large = format!("RPOP waiting{}", results.collect::<String>());
        let events = (0..200).map(|number| format!("; SET event:{number} {part}"));
        let many_due_jobs = format!("RPOP waiting{}", events.collect::<String>());
        let table = [
            ("RENAME waiting a-longer-name", true),
            ("RPOPLPUSH waiting active; HSET job started 1700000000000", true),
            ("LPOP waiting; ZADD reserved 1 job-with-attempts", true),
            ("SET lock other", true),
            ("SET lock longer-token", false),
            ("LPUSH waiting c", false),
            ("RPOP empty; LPUSH waiting c", false),
            ("SET lock a; LPUSH waiting another-job", false),
            (&many_due_jobs, true),
            (&large, false),
        ];
        for (commands, expected) in table {
            let snapshot = LoadedKeys { is_open: true, ..LoadedKeys::default() };
            let mut workspace = Workspace::new(&snapshot, ENVIRONMENT, WorkspaceLimits::default());
            workspace.run(&step("RPUSH waiting a b")).unwrap();
            workspace.run(&step("SET lock token")).unwrap();
            let mut fork = workspace.fork();
            for command in commands.split("; ") {
                fork.run(&step(command)).unwrap();
            }
            assert_eq!(fork.is_move_since(&workspace), expected, "{commands:.60}");
        }
    }
}
