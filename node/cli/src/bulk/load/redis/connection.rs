//! A blocking connection to a Redis server, with bounds on the size of a reply and on each wait.
//!
//! Not the `redis` crate's connection, which buffers a reply of any size.

use super::url::RedisUrl;
use crate::failure::{Failure, FailureKind};
use anser_model::key::VALUE_BYTES_MAX;
use redis::{Cmd, FromRedisValue, Parser, Value, cmd};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::fmt::Display;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// The largest reply: the largest value, and room for the parser to read ahead.
const REPLY_BYTES_MAX: u64 = VALUE_BYTES_MAX as u64 + 1024 * 1024;
/// Most characters that are shown of a text from the server.
const QUOTED_CHARS_MAX: usize = 200;
/// The errors with which a server refuses every key for a while.
const PASSING_ERRORS: [&str; 6] = ["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOREPLICAS", "TRYAGAIN"];
/// The errors with which a node of a cluster refers to another one.
const REDIRECTIONS: [&str; 2] = ["ASK", "MOVED"];
/// The errors with which a server refuses the key of a command that it knows.
const KEY_ERRORS: [&str; 4] = ["ASK", "MOVED", "NOPERM", "WRONGTYPE"];
const LOGIN_ADVICE: &str = "give the password in REDISCLI_AUTH, and a user as in redis://USER:@HOST";

/// Everything that is needed to connect.
#[derive(Clone)]
pub(super) struct RedisServer {
    pub url: RedisUrl,
    pub tls: Option<Arc<ClientConfig>>,
    pub timeout: Duration,
}

/// Why something was not read.
pub(super) enum ReadError {
    /// The reason concerns one command or key, and the connection is intact.
    Refused(String),
    /// The reply was too large. The connection is unusable, and the rest of a pipeline is lost.
    TooLarge,
    /// The connection has failed, or the server does not serve. A new connection may succeed.
    Lost(Failure),
    /// The copy cannot continue.
    Fatal(Failure),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Failure {
        match error {
            ReadError::Refused(reason) => Failure::usage(reason),
            ReadError::TooLarge => Failure::usage(format!("a reply exceeds {} MiB", REPLY_BYTES_MAX >> 20)),
            ReadError::Lost(failure) | ReadError::Fatal(failure) => failure,
        }
    }
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// A connection that has logged in and selected its database.
pub(super) struct SourceConnection {
    stream: Box<dyn Stream>,
    parser: Parser,
}

impl SourceConnection {
    pub fn open(server: &RedisServer) -> Result<SourceConnection, Failure> {
        let stream =
            server.connect().map_err(|error| unreachable(format_args!("cannot connect: {error}")))?;
        let mut connection = SourceConnection { stream, parser: Parser::new() };
        let advice = match server.tls {
            Some(_) => "check --source-ca and --source-cert, or use redis:// if the server has no TLS",
            None => "check the port, or use rediss:// if the server requires TLS",
        };
        match connection.log_in(&server.url) {
            Err(failure) if failure.kind == FailureKind::Unreachable => Err(failure.and(advice)),
            result => result.map(|()| connection),
        }
    }

    fn log_in(&mut self, url: &RedisUrl) -> Result<(), Failure> {
        let RedisUrl { user, password, database, .. } = url;
        let not_allowed = |reason| Err(Failure::new(FailureKind::NotAllowed, reason).and(LOGIN_ADVICE));
        if !user.is_empty() || !password.is_empty() {
            self.send([cmd("AUTH").arg((!user.is_empty()).then_some(user)).arg(password).take()])?;
            // The text of this error can quote the password.
            if self.parse()? != Value::Okay {
                return not_allowed("the server refused the user name or the password, or expects none");
            }
        }
        // Proxies and restricted users may lack SELECT, so it is sent only if necessary.
        self.send([if *database == 0 { cmd("PING") } else { cmd("SELECT").arg(database).take() }])?;
        match self.parse()? {
            Value::ServerError(error) if error.code() == "NOAUTH" => {
                not_allowed("the server requires a password")
            }
            Value::ServerError(error) if *database == 0 && error.code() == "NOPERM" => Ok(()),
            reply => Ok(convert(reply)?),
        }
    }

    /// Sends a pipeline, and returns its length. Each command needs a call of [`Self::receive`].
    pub fn send(&mut self, commands: impl IntoIterator<Item = Cmd>) -> Result<usize, ReadError> {
        let mut bytes = Vec::new();
        let mut count = 0;
        for command in commands {
            command.write_packed_command(&mut bytes);
            count += 1;
        }
        let sent = self.stream.write_all(&bytes).and_then(|()| self.stream.flush());
        sent.map(|()| count).map_err(|error| broken(&error.into()))
    }

    pub fn receive<T: FromRedisValue>(&mut self) -> Result<T, ReadError> {
        convert(self.parse()?)
    }

    pub fn call<T: FromRedisValue>(&mut self, command: Cmd) -> Result<T, ReadError> {
        self.send([command])?;
        self.receive()
    }

    /// Runs a command that the server may lack or forbid.
    pub fn try_call<T: FromRedisValue>(&mut self, command: Cmd) -> Result<Option<T>, ReadError> {
        match self.call(command) {
            Err(ReadError::Refused(_)) => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// Whether the server knows a command, which must be well formed and have a key. A server looks the
    /// command up before it checks the user's access to the key, the key's slot, and its type.
    pub fn knows(&mut self, command: Cmd) -> Result<bool, ReadError> {
        self.send([command])?;
        match self.parse()? {
            Value::ServerError(error) if KEY_ERRORS.contains(&error.code()) => Ok(true),
            reply => match convert::<Value>(reply) {
                Err(ReadError::Refused(_)) => Ok(false),
                reply => reply.map(|_| true),
            },
        }
    }

    fn parse(&mut self) -> Result<Value, ReadError> {
        let mut limited = (&mut self.stream).take(REPLY_BYTES_MAX);
        let reply = self.parser.parse_value(&mut limited);
        reply.map_err(|error| if limited.limit() == 0 { ReadError::TooLarge } else { broken(&error) })
    }
}

impl RedisServer {
    fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let host = self.url.host.trim_matches(['[', ']']);
        let mut socket = Err(io::Error::other("the host has no address"));
        for address in (host, self.url.port).to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, self.timeout));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(self.timeout))?;
        socket.set_write_timeout(Some(self.timeout))?;
        let Some(config) = self.tls.clone() else { return Ok(Box::new(socket)) };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(session, socket)))
    }
}

/// A text from the server, shortened and safe to print.
pub(super) fn printable(text: &str) -> String {
    text.chars().filter(|char| char.is_ascii_graphic() || *char == ' ').take(QUOTED_CHARS_MAX).collect()
}

/// Interprets a reply, or a part of one.
pub(super) fn convert<T: FromRedisValue>(reply: Value) -> Result<T, ReadError> {
    if let Value::ServerError(error) = reply {
        let text = printable(&format!("{} {}", error.code(), error.details().unwrap_or_default()));
        let reason = format!("the source answered: {text}");
        return Err(match error.code() {
            code if PASSING_ERRORS.contains(&code) => {
                ReadError::Lost(Failure::new(FailureKind::Unavailable, reason))
            }
            code if REDIRECTIONS.contains(&code) => ReadError::Fatal(slots_moved()),
            _ => ReadError::Refused(reason),
        });
    }
    T::from_redis_value(reply)
        .map_err(|_| ReadError::Refused("the source sent an unexpected reply".to_owned()))
}

/// The failure for a Redis Cluster whose keys may have escaped the scans of its primaries.
pub(super) fn slots_moved() -> Failure {
    let line = "slots of the Redis Cluster are moving or have moved, so keys may be missed; wait until the \
                resharding or failover has ended";
    Failure::new(FailureKind::Conflict, line)
}

fn broken(error: &redis::RedisError) -> ReadError {
    ReadError::Lost(match error {
        _ if error.is_timeout() => unreachable("the source did not answer within --timeout"),
        _ if error.is_io_error() => unreachable(format_args!("the connection to the source failed: {error}")),
        _ => unreachable("the source does not speak the Redis protocol"),
    })
}

fn unreachable(reason: impl Display) -> Failure {
    Failure::new(FailureKind::Unreachable, reason)
}
