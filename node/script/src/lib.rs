//! Lua 5.1 scripts, in a sandbox.
//!
//! A run is a pure function: it executes the script's commands in a fork of a
//! [`Workspace`](anser_evaluator::Workspace), and returns the reply and that fork. A run can therefore be
//! stopped or repeated at any point.
//!
//! Invariant: every run ends within its [`ScriptLimits`], and leaves nothing that another run can observe.
//! Deliberately absent: coroutines, and any way to load code.

mod budget;
mod cache;
mod convert;
mod cpu_timer;
mod invocation;
mod json;
mod library;
mod pool;
mod sandbox;
mod session;

pub use budget::{ScriptLimits, Stop};
pub use cache::{CACHED_BYTES_MAX, CACHED_MAX, SOURCE_BYTES_MAX, Script};
pub use invocation::{Invocation, ScriptOutcome, ServerInfo};

use anser_resp::Frame;
use bytes::Bytes;
use cache::ScriptCache;
use pool::Pool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Why a script was not cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptLoadError {
    /// Redis rejects the script too, with this reply.
    Invalid(Frame),
    /// It has met a limit.
    Stopped(Stop),
}

/// A node's script cache and script threads. Clones share both, and the threads end with the last clone.
#[derive(Clone)]
pub struct Scripts {
    cache: Arc<Mutex<ScriptCache>>,
    pool: Arc<Pool>,
}

impl Scripts {
    /// Starts no thread until a script needs one.
    pub fn new(limits: ScriptLimits) -> Scripts {
        Scripts { cache: Arc::default(), pool: Arc::new(Pool::new(limits)) }
    }

    /// Compiles and caches a script for `SCRIPT LOAD`. Only other such scripts can evict it.
    pub async fn load(&self, source: Bytes) -> Result<Script, ScriptLoadError> {
        let script = self.compile(source).await?;
        self.cache().insert_loaded(script.clone());
        Ok(script)
    }

    /// Compiles and caches a script for `EVAL`, unless it is cached.
    pub async fn compile(&self, source: Bytes) -> Result<Script, ScriptLoadError> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(ScriptLoadError::Stopped(Stop::Source));
        }
        let script = Script::new(&source).map_err(ScriptLoadError::Invalid)?;
        if let Ok(cached) = self.get(&script.sha()) {
            return Ok(cached);
        }
        let reply = self.pool.compile(script.clone()).await.map_err(ScriptLoadError::Stopped)?;
        if reply.is_error() {
            return Err(ScriptLoadError::Invalid(reply));
        }
        self.cache().insert_evaluated(script.clone());
        Ok(script)
    }

    /// The cached script with this SHA-1 name, in lower case. The error is `NOSCRIPT`.
    pub fn get(&self, sha: &[u8]) -> Result<Script, Frame> {
        self.cache().get(sha).ok_or(Frame::error("NOSCRIPT No matching script. Please use EVAL."))
    }

    /// Whether a script with this name is cached.
    pub fn exists(&self, sha: &[u8]) -> bool {
        self.get(sha).is_ok()
    }

    /// Empties the cache.
    pub fn flush(&self) {
        *self.cache() = ScriptCache::default();
    }

    /// Runs a script on another thread. Dropping the future stops the run.
    pub async fn run(&self, invocation: Invocation) -> Result<ScriptOutcome, Stop> {
        self.pool.run(invocation).await
    }

    /// Like [`Scripts::run`], but keeps no copy of the workspace, so the script changes its values in place.
    /// A long run for which the node has no place therefore ends with [`Stop::Interrupted`].
    pub async fn run_once(&self, invocation: Invocation) -> Result<ScriptOutcome, Stop> {
        self.pool.run_once(invocation).await
    }

    fn cache(&self) -> MutexGuard<'_, ScriptCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
