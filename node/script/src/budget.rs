//! The limits of a run.
//!
//! Invariant: between two checks a script does at most [`HOOK_INSTRUCTIONS`] operations, each in time that
//! its memory limit bounds. Once a run is stopped every check fails, so `pcall` cannot continue it.

use crate::cache::SOURCE_BYTES_MAX;
use crate::cpu_timer::CpuTimer;
use anser_evaluator::{CommandWork, Halt};
use anser_resp::ErrorReply;
use mlua::Lua;
use std::cell::{Cell, OnceCell};
use std::time::Duration;

/// The number of Lua instructions between checks. It is small because one instruction can compare or
/// concatenate megabytes.
pub(crate) const HOOK_INSTRUCTIONS: u32 = 32;
/// The memory of an element of a Lua array.
const ELEMENT_BYTES: usize = 16;
/// A run gets its time and its instructions once more for each multiple of this many distinct keys.
const KEYS_PER_ALLOWANCE: usize = 8192;
/// The same for the data that its commands have read and written.
const MOVED_BYTES_PER_ALLOWANCE: usize = 16 << 20;
/// Those earn a run at most this multiple of its time and its instructions.
const ALLOWANCES_MAX: usize = 5;
/// It gets them once more for each multiple of this many writes. A script that moves a backlog between two
/// collections has few keys.
const WRITES_PER_ALLOWANCE: usize = 8192;
/// Those have a bound of their own. A script that removes each stalled job from a list searches that list
/// every time, so its time grows faster than its backlog.
const WRITE_ALLOWANCES_MAX: usize = 16;
/// It gets them once more for each multiple of this much written data, which is limited itself. A write of
/// many small elements takes more time than its size earns above.
const WRITTEN_BYTES_PER_ALLOWANCE: usize = 4 << 20;

/// The resources that one run may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    /// The size of the Lua heap, and separately of the reply.
    pub memory_bytes_max: usize,
    /// The number of Lua instructions and pattern matching steps. It grows like the time.
    pub instructions_max: u64,
    /// The memory of the published messages.
    pub published_bytes_max: usize,
    /// The CPU time. A run that has many keys, many writes or much data gets a multiple of it.
    pub time_max: Duration,
    /// The CPU time after which a run counts as long. Only a few long runs execute at a time.
    pub short_time_max: Duration,
}

impl Default for ScriptLimits {
    fn default() -> ScriptLimits {
        ScriptLimits {
            memory_bytes_max: 192 << 20,
            instructions_max: 50_000_000,
            published_bytes_max: 4 << 20,
            time_max: Duration::from_secs(1),
            short_time_max: Duration::from_millis(10),
        }
    }
}

/// The reason why a run was stopped. It has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// The script's text is too long.
    #[error("the script exceeds {} KiB; pass its data as arguments", SOURCE_BYTES_MAX >> 10)]
    Source,
    /// See [`ScriptLimits::time_max`].
    #[error("the script ran for more than {} ms; do less work per call", .0.as_millis())]
    Time(Duration),
    /// See [`ScriptLimits::instructions_max`].
    #[error("the script executed more than {0} instructions; do less work per call")]
    Instructions(u64),
    /// See [`ScriptLimits::memory_bytes_max`].
    #[error("the script needs more than {} MiB of memory; process less data per call", .0 >> 20)]
    Memory(usize),
    /// See [`ScriptLimits::published_bytes_max`].
    #[error("the script publishes more than {} MiB; publish less per call", .0 >> 20)]
    Published(usize),
    /// A library function has met a limit that it lacks in Redis.
    #[error("the script exceeds the limit of {limit} {unit}")]
    Library {
        /// The limit.
        limit: usize,
        /// The things that it counts.
        unit: &'static str,
    },
    /// The script needs a library or a function of Redis that is missing here.
    #[error("{0} is not supported in scripts; see the manual for the available libraries")]
    MissingLibrary(String),
    /// The script needs a command of Redis that is missing here, and whose error this is.
    #[error("{0}")]
    MissingCommand(ErrorReply),
    /// The script has called a command such as `DBSIZE`.
    #[error("a script cannot run a command on all keys, except KEYS and SCAN; send it outside the script")]
    AllKeys,
    /// The workspace has halted.
    #[error("a command of the script cannot run")]
    Halted(Halt),
    /// The node has no capacity for the run.
    #[error("too many scripts are running on this node; retry later")]
    Busy,
    /// The interpreter did not start, or has panicked.
    #[error("the interpreter failed: {0}; please report this bug")]
    Failed(String),
    /// The scheduler ended a long run. Only [`Scripts::run_once`](crate::Scripts::run_once) returns this.
    #[error("the script was interrupted")]
    Interrupted,
}

/// The remaining resources of the current run.
pub(crate) struct ScriptBudget {
    limits: ScriptLimits,
    timer: CpuTimer,
    /// The multiple of its time and its instructions that the run may use.
    allowances: Cell<u32>,
    instructions: Cell<u64>,
    /// The size of the heap at which [`make_room`] collects its garbage.
    collect_at_bytes: Cell<usize>,
    stop: OnceCell<Stop>,
    /// Asked at every check of a long run.
    may_continue: Box<dyn Fn() -> bool>,
}

impl ScriptBudget {
    pub(crate) fn new(limits: ScriptLimits, may_continue: Box<dyn Fn() -> bool>) -> ScriptBudget {
        ScriptBudget {
            limits,
            timer: CpuTimer::start(),
            allowances: Cell::new(1),
            instructions: Cell::new(0),
            collect_at_bytes: Cell::new(next_collection_bytes(0, limits.memory_bytes_max)),
            stop: OnceCell::new(),
            may_continue,
        }
    }

    pub(crate) fn into_stop(self) -> Option<Stop> {
        self.stop.into_inner()
    }

    fn exceeded(&self) -> Option<Stop> {
        let allowances = self.allowances.get();
        let instructions_max = self.limits.instructions_max.saturating_mul(allowances.into());
        let time_max = self.limits.time_max.saturating_mul(allowances);
        let is_long = || self.timer.used() > self.limits.short_time_max;
        self.timer.refresh(if is_long() { time_max } else { time_max.min(self.limits.short_time_max) });
        if self.instructions.get() > instructions_max {
            Some(Stop::Instructions(instructions_max))
        } else if self.timer.used() > time_max {
            Some(Stop::Time(time_max))
        } else {
            (is_long() && !(self.may_continue)()).then_some(Stop::Interrupted)
        }
    }
}

/// Extends the limits of a run for the work of its commands so far.
pub(crate) fn credit(lua: &Lua, work: CommandWork) {
    if let Some(budget) = lua.app_data_ref::<ScriptBudget>() {
        budget.allowances.set(allowances(work));
    }
}

/// Reads earn nothing by their number, so an endless loop of them lasts longer only if it moves much data.
fn allowances(work: CommandWork) -> u32 {
    let for_size = 1 + work.keys / KEYS_PER_ALLOWANCE + work.moved_bytes / MOVED_BYTES_PER_ALLOWANCE;
    let for_writes = work.writes / WRITES_PER_ALLOWANCE;
    let for_written_data = work.written_bytes / WRITTEN_BYTES_PER_ALLOWANCE;
    let earned = for_size.min(ALLOWANCES_MAX) + for_writes.min(WRITE_ALLOWANCES_MAX) + for_written_data;
    u32::try_from(earned).unwrap_or(u32::MAX)
}

/// Accounts for work, and fails if the run must end.
pub(crate) fn spend(lua: &Lua, instructions: u32) -> mlua::Result<()> {
    let Some(budget) = lua.app_data_ref::<ScriptBudget>() else { return Ok(()) };
    budget.instructions.set(budget.instructions.get() + u64::from(instructions));
    budget.stop.get().cloned().or_else(|| budget.exceeded()).map_or(Ok(()), |reason| Err(stop(lua, reason)))
}

/// Makes the run a long one before a step that cannot be interrupted, or fails.
pub(crate) fn declare_long(lua: &Lua) -> mlua::Result<()> {
    let may_continue = lua.app_data_ref::<ScriptBudget>().is_none_or(|budget| (budget.may_continue)());
    if may_continue { Ok(()) } else { Err(stop(lua, Stop::Interrupted)) }
}

/// Fails if a buffer outside the Lua heap would be too large with this size.
pub(crate) fn allow_bytes(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    let limit =
        lua.app_data_ref::<ScriptBudget>().map_or(usize::MAX, |budget| budget.limits.memory_bytes_max);
    if bytes > limit { Err(stop(lua, Stop::Memory(limit))) } else { Ok(()) }
}

/// Collects the garbage if the heap, with `bytes` more, is close to its limit.
///
/// Lua 5.1 lets the heap double between collections, and does not collect when an allocation fails. Since
/// `mlua` leaves garbage for every value that it stores, a large result could otherwise use only a third of
/// the limit.
pub(crate) fn make_room(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    let Some(budget) = lua.app_data_ref::<ScriptBudget>() else { return Ok(()) };
    if lua.used_memory() + bytes > budget.collect_at_bytes.get() {
        lua.gc_collect()?;
        budget.collect_at_bytes.set(next_collection_bytes(lua.used_memory(), budget.limits.memory_bytes_max));
    }
    Ok(())
}

/// Like [`make_room`], before an array grows by one element to `length`.
pub(crate) fn make_room_for_element(lua: &Lua, length: usize) -> mlua::Result<()> {
    // Lua doubles an array's storage when it is full.
    let is_full = usize::is_power_of_two(length - 1);
    make_room(lua, if is_full { length * ELEMENT_BYTES } else { 0 })
}

/// Three quarters of the way to the limit. The least step keeps a full heap from being collected for every
/// value.
fn next_collection_bytes(used_bytes: usize, limit_bytes: usize) -> usize {
    used_bytes + (limit_bytes.saturating_sub(used_bytes) / 4 * 3).max(limit_bytes / 8)
}

/// Ends the run. Returns the error to raise.
pub(crate) fn stop(lua: &Lua, reason: Stop) -> mlua::Error {
    if let Some(budget) = lua.app_data_ref::<ScriptBudget>() {
        budget.stop.get_or_init(|| reason.clone());
    }
    mlua::Error::external(reason)
}

#[cfg(test)]
mod tests {
    use super::{CommandWork, allowances};

    #[test]
    fn limits_grow_with_keys_data_and_writes_up_to_a_bound() {
        for (keys, moved_mib, expected) in
            [(0, 0, 1), (8191, 15, 1), (8192, 0, 2), (8192, 32, 4), (32_768, 0, 5), (262_144, 1024, 5)]
        {
            let work = CommandWork { keys, moved_bytes: moved_mib << 20, writes: 0, written_bytes: 0 };
            assert_eq!(allowances(work), expected);
        }
        let work = CommandWork { keys: 2, moved_bytes: 0, writes: 20_000, written_bytes: 0 };
        assert_eq!(allowances(work), 3);
        assert_eq!(allowances(CommandWork { written_bytes: 64 << 20, ..work }), 19);
        assert_eq!(allowances(CommandWork { keys: 40_000, writes: 120_000, ..work }), 19);
        assert_eq!(allowances(CommandWork { writes: 1_000_000, ..work }), 17);
    }
}
