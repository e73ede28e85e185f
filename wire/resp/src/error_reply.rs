//! An error reply, with the class that its origin has given it.
//!
//! Invariant: the class travels with the text, so no code has to recognize an error by its wording. Only the
//! text is sent to the client.

use bytes::Bytes;
use std::fmt;
use std::ops::Deref;

/// The kind of an error. All but the first two are *refusals*: Redis would have run the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// Redis has this error too, or a script has made it.
    Ordinary,
    /// The number of arguments is wrong, as it would be for Redis.
    Arity,
    /// The command is not in the table. It may belong to a module or a later version of Redis.
    UnknownCommand,
    /// The subcommand of `CLIENT` is not in the table. Libraries send new ones to detect features.
    UnknownProbe,
    /// Anser lacks an optional feature that libraries and exporters ask for.
    Probe,
    /// Anser lacks the command or the library.
    Unsupported,
    /// The selected database has no keyspace.
    NoKeyspace,
    /// The caller lacks a grant or a valid login.
    Access,
    /// The replicas' disks are nearly full.
    DiskFull,
    /// Replicas or this node are down, slow or overloaded.
    Unavailable,
    /// A limit of Anser is exceeded.
    Limit,
    /// The command needs a linearizable keyspace.
    NotLinearizable,
    /// Any other refusal.
    Other,
}

impl ErrorClass {
    /// Whether Redis would not have returned the error.
    pub fn is_refusal(self) -> bool {
        !matches!(self, ErrorClass::Ordinary | ErrorClass::Arity)
    }

    /// Whether the command table has no entry for the command.
    pub fn is_unknown_command(self) -> bool {
        matches!(self, ErrorClass::UnknownCommand | ErrorClass::UnknownProbe)
    }
}

/// The content of [`Frame::Error`](crate::Frame::Error). It dereferences to its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorReply {
    /// The text, whose first word is the error's code, such as `ERR`.
    pub text: Bytes,
    /// The kind of the error.
    pub class: ErrorClass,
}

impl ErrorReply {
    /// The first word, by which clients tell errors apart.
    pub fn code(&self) -> &[u8] {
        self.text.split(|byte| *byte == b' ').next().unwrap_or_default()
    }

    /// The text after the code.
    pub fn message(&self) -> &[u8] {
        self.text.get(self.code().len() + 1..).unwrap_or_default()
    }

    /// The same error under another code.
    #[must_use]
    pub fn with_code(&self, code: &str) -> ErrorReply {
        ErrorReply { text: [code.as_bytes(), b" ", self.message()].concat().into(), class: self.class }
    }
}

/// Shows the message, for use in another error.
impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(self.message()).fmt(f)
    }
}

impl Deref for ErrorReply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.text
    }
}
