//! A connection to one server that is opened again when it is lost.
//!
//! The cursor of a scan is valid only in the process that issued it. After a restart or a failover it would
//! silently skip keys. Invariant: the [generation](RedisLink::generation) changes unless the new connection
//! is known to reach the same process.

use super::connection::{ReadError, RedisServer, SourceConnection};
use super::info::SourceInfo;
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_model::backoff;
use redis::{Cmd, FromRedisValue, cmd};
use std::time::Duration;

/// Most attempts to reconnect for one step. Their pauses add up to half a minute.
const RECONNECTS_MAX: u32 = 11;
const PAUSE_MS_FIRST: u64 = 100;
const PAUSE_MS_MAX: u64 = 5_000;

/// The way to one server.
pub(super) struct RedisLink {
    pub server: RedisServer,
    /// What the server last said about itself.
    pub info: SourceInfo,
    /// The number of keys that the server had at the start.
    pub keys: Option<u64>,
    /// Counts the connections that may have reached another process.
    pub generation: u32,
    state: State,
}

enum State {
    Open(Box<SourceConnection>),
    /// The connection was closed to skip a reply.
    Closed,
    Lost,
}

impl RedisLink {
    /// Connects once, so that a wrong address fails at once.
    pub fn open(server: RedisServer) -> Result<RedisLink, Failure> {
        let mut connection = SourceConnection::open(&server)?;
        let info = SourceInfo::read(&mut connection)?;
        let keys = connection.try_call(cmd("DBSIZE"))?;
        Ok(RedisLink { server, info, keys, generation: 0, state: State::Open(Box::new(connection)) })
    }

    /// Runs a step, and repeats it on a new connection if that is lost. Never returns [`ReadError::Lost`].
    pub fn run<T>(
        &mut self,
        mut step: impl FnMut(&mut SourceConnection) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut reconnects = 0;
        loop {
            let failure = match self.attempt(&mut step) {
                Err(ReadError::Lost(failure)) => failure,
                result => return result,
            };
            if reconnects == RECONNECTS_MAX {
                return Err(ReadError::Fatal(failure.and(format!("gave up after {reconnects} attempts"))));
            }
            if reconnects == 0 {
                output::note(&format!("warning: {}: {failure}; connecting again", self.server.url));
            }
            std::thread::sleep(Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, reconnects)));
            reconnects += 1;
        }
    }

    /// Asks the server about itself again.
    pub fn refresh_info(&mut self) -> Result<&SourceInfo, ReadError> {
        self.info = self.run(SourceInfo::read)?;
        Ok(&self.info)
    }

    pub fn call<T: FromRedisValue>(&mut self, command: Cmd) -> Result<T, ReadError> {
        self.run(|connection| connection.call(command.clone()))
    }

    /// Runs commands with short replies. Each result is a reply or a refusal.
    pub fn pipeline<T: FromRedisValue>(
        &mut self,
        commands: impl Iterator<Item = Cmd> + Clone,
    ) -> Result<Vec<Result<T, ReadError>>, ReadError> {
        self.run(|connection| {
            let count = connection.send(commands.clone())?;
            let receive = |_| match connection.receive() {
                reply @ (Ok(_) | Err(ReadError::Refused(_))) => Ok(reply),
                Err(error) => Err(error),
            };
            (0..count).map(receive).collect()
        })
    }

    fn attempt<T>(
        &mut self,
        step: impl FnOnce(&mut SourceConnection) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut connection = match std::mem::replace(&mut self.state, State::Lost) {
            State::Open(connection) => connection,
            State::Closed => self.reconnect(false)?,
            State::Lost => self.reconnect(true)?,
        };
        let result = step(&mut connection);
        self.state = match result {
            Err(ReadError::Lost(_) | ReadError::Fatal(_)) => State::Lost,
            Err(ReadError::TooLarge) => State::Closed,
            Ok(_) | Err(ReadError::Refused(_)) => State::Open(connection),
        };
        result
    }

    fn reconnect(&mut self, was_lost: bool) -> Result<Box<SourceConnection>, ReadError> {
        let mut connection = SourceConnection::open(&self.server).map_err(|failure| match failure.kind {
            FailureKind::Unreachable | FailureKind::Unavailable => ReadError::Lost(failure),
            _ => ReadError::Fatal(failure),
        })?;
        let info = SourceInfo::read(&mut connection)?;
        info.require_synced().map_err(ReadError::Lost)?;
        let is_same_process = match self.info.field("run_id") {
            Some(id) => info.field("run_id") == Some(id),
            None => !was_lost,
        };
        if !is_same_process {
            self.require_data(connection.try_call(cmd("DBSIZE"))?)?;
            self.generation += 1;
        }
        self.info = info;
        Ok(Box::new(connection))
    }

    /// A server without persistence restarts empty. A copy of that would look complete.
    fn require_data(&self, keys: Option<u64>) -> Result<(), ReadError> {
        match self.keys.zip(keys) {
            Some((before, now)) if now < before.div_ceil(2) => Err(ReadError::Fatal(Failure::new(
                FailureKind::Unavailable,
                format!(
                    "the source has only {now} of its {before} keys after the connection was lost; check \
                     whether it has restarted without its data"
                ),
            ))),
            _ => Ok(()),
        }
    }
}
