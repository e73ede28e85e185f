//! The command table.

use crate::action::Action;
use crate::frame::Frame;
use bytes::Bytes;

/// A supported command or subcommand.
#[derive(Debug)]
pub struct Spec(());

impl Spec {
    /// The name in lower case, such as `get` or `client|id`.
    pub fn name(&self) -> &'static str {
        ""
    }

    /// Whether the command may change data. Scripts do not count.
    pub fn is_write(&self) -> bool {
        false
    }

    /// Whether a client may send the command before it has authenticated.
    pub fn is_allowed_before_login(&self) -> bool {
        false
    }

    /// Whether a script may call the command.
    pub fn is_allowed_in_script(&self) -> bool {
        false
    }

    /// Parses the arguments that [`lookup`] accepted. In a transaction, an error is the command's reply.
    pub fn parse(&self, _arguments: &[Bytes], _now_ms: u64) -> Result<Action, Frame> {
        Err(Frame::error("ERR unknown command"))
    }
}

/// Finds a request's command. An unknown or refused command, or a wrong arity, also aborts a transaction.
pub fn lookup(_arguments: &[Bytes]) -> Result<&'static Spec, Frame> {
    Ok(&Spec(()))
}

/// [`lookup`], then [`Spec::parse`].
pub fn parse(arguments: &[Bytes], now_ms: u64) -> Result<Action, Frame> {
    lookup(arguments)?.parse(arguments, now_ms)
}
