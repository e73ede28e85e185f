//! The error type of all commands: a one-line message, and a kind that determines the exit status.
//!
//! Invariant (I-7): an *unknown* outcome has its own exit status, which is never used for anything else.

use anser_client::{ClusterError, ConnectError, ErrorKind, GetError, HostError, ProfileError, PutError};
use anser_issuer::EnrolmentError;
use std::fmt;

/// The category of a failure. Each has its own exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The key does not exist.
    Missing,
    /// Invalid usage or input. Nothing changed.
    Usage,
    /// Refused before any replica was contacted. Nothing changed.
    Unavailable,
    /// The operation may or may not have been applied.
    Unknown,
    /// A failed precondition, too many siblings, or a get that found siblings.
    Conflict,
    /// The certificate does not permit the operation.
    NotAllowed,
    /// No address in the profile answered.
    Unreachable,
    /// Interrupted by the user.
    Interrupted,
    /// An internal error.
    Bug,
}

/// A failed command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}")]
pub struct Failure {
    pub kind: FailureKind,
    /// One line that states the operation, the cause and the remedy.
    pub line: String,
}

/// The exit status for a failure; never 0.
pub fn exit_code(failure: &Failure) -> u8 {
    match failure.kind {
        FailureKind::Missing => 1,
        FailureKind::Usage => 2,
        FailureKind::Unavailable => 3,
        FailureKind::Unknown => 4,
        FailureKind::Conflict => 5,
        FailureKind::NotAllowed => 6,
        FailureKind::Unreachable => 7,
        FailureKind::Bug => 70,
        FailureKind::Interrupted => 130,
    }
}

impl Failure {
    /// Creates a failure. Whitespace in the message, including line breaks, is collapsed.
    pub fn new(kind: FailureKind, line: impl fmt::Display) -> Failure {
        Failure { kind, line: one_line(&line.to_string()) }
    }

    /// A failure due to invalid usage or input.
    pub fn usage(line: impl fmt::Display) -> Failure {
        Failure::new(FailureKind::Usage, line)
    }

    /// A failure due to an internal error.
    pub fn bug(line: impl fmt::Display) -> Failure {
        Failure::new(FailureKind::Bug, line)
    }

    /// Appends a further statement, such as the state in which the failure leaves things.
    #[must_use]
    pub fn and(self, statement: impl fmt::Display) -> Failure {
        Failure::new(self.kind, format_args!("{}; {statement}", self.line))
    }

    /// Prefixes the message with context, such as the name of the command.
    #[must_use]
    pub fn at(self, context: impl fmt::Display) -> Failure {
        Failure { kind: self.kind, line: one_line(&format!("{context}: {}", self.line)) }
    }
}

impl From<anyhow::Error> for Failure {
    /// Takes the kind from the first cause that has one, and otherwise assumes invalid usage.
    fn from(error: anyhow::Error) -> Failure {
        let line = format!("{error:#}");
        let kind = error.chain().find_map(|cause| {
            None.or_else(|| cause.downcast_ref::<Failure>().map(|failure| failure.kind))
                .or_else(|| cause.downcast_ref().map(<anser_client::Error as HasKind>::kind))
                .or_else(|| cause.downcast_ref().map(ConnectError::kind))
                .or_else(|| cause.downcast_ref().map(HostError::kind))
                .or_else(|| cause.downcast_ref().map(PutError::kind))
                .or_else(|| cause.downcast_ref().map(GetError::kind))
                .or_else(|| cause.downcast_ref().map(kind_of_enrolment))
        });
        Failure::new(kind.unwrap_or(FailureKind::Usage), line)
    }
}

fn kind_of_enrolment(error: &EnrolmentError) -> FailureKind {
    match error {
        EnrolmentError::File(_)
        | EnrolmentError::Token { .. }
        | EnrolmentError::Unusable(_)
        | EnrolmentError::Faulty(_) => FailureKind::Usage,
        EnrolmentError::Unreachable { .. } => FailureKind::Unreachable,
        EnrolmentError::Untrusted(_) | EnrolmentError::Refused { .. } => FailureKind::NotAllowed,
    }
}

/// An SDK error that maps to a [`FailureKind`].
pub trait HasKind {
    fn kind(&self) -> FailureKind;
}

impl<E: HasKind + fmt::Display> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::new(error.kind(), error)
    }
}

impl HasKind for HostError {
    fn kind(&self) -> FailureKind {
        self.error.kind()
    }
}

impl HasKind for ConnectError {
    fn kind(&self) -> FailureKind {
        match self {
            ConnectError::NoAddress | ConnectError::Credentials(_) => FailureKind::Usage,
            ConnectError::NotAllowed { .. } => FailureKind::NotAllowed,
            ConnectError::Unreachable { .. } => FailureKind::Unreachable,
        }
    }
}

impl HasKind for PutError {
    fn kind(&self) -> FailureKind {
        match self {
            PutError::ValueTooLarge { .. }
            | PutError::UnknownKeyspace
            | PutError::UnmeetableLevel { .. }
            | PutError::BadContext(_)
            | PutError::ContextNeeded => FailureKind::Usage,
            PutError::BadClock { .. }
            | PutError::TooOld
            | PutError::Unavailable { .. }
            | PutError::Overloaded
            | PutError::DiskFull
            | PutError::NotReady => FailureKind::Unavailable,
            PutError::TooManySiblings => FailureKind::Conflict,
            PutError::NotAllowed => FailureKind::NotAllowed,
            PutError::Unreachable { .. } => FailureKind::Unreachable,
            PutError::Unknown { .. } => FailureKind::Unknown,
        }
    }
}

impl HasKind for GetError {
    fn kind(&self) -> FailureKind {
        match self {
            GetError::UnknownKeyspace | GetError::UnmeetableLevel { .. } => FailureKind::Usage,
            GetError::Unavailable { .. } | GetError::Overloaded | GetError::NotReady => {
                FailureKind::Unavailable
            }
            GetError::NotAllowed => FailureKind::NotAllowed,
            GetError::Unreachable { .. } => FailureKind::Unreachable,
            GetError::NotAnswered { .. } => FailureKind::Unknown,
            GetError::Nonsense(_) => FailureKind::Bug,
        }
    }
}

impl HasKind for anser_client::Error {
    fn kind(&self) -> FailureKind {
        match self.kind() {
            ErrorKind::Config
            | ErrorKind::InvalidInput
            | ErrorKind::UnknownKeyspace
            | ErrorKind::NotLinearizable
            | ErrorKind::WrongType
            | ErrorKind::DataLost
            | ErrorKind::NoFeed
            | ErrorKind::BadCursor
            | ErrorKind::Encode
            | ErrorKind::Decode => FailureKind::Usage,
            ErrorKind::Unavailable | ErrorKind::Overloaded | ErrorKind::DiskFull => FailureKind::Unavailable,
            ErrorKind::Unconfirmed => FailureKind::Unknown,
            ErrorKind::Conflict
            | ErrorKind::TooManySiblings
            | ErrorKind::ConditionFailed
            | ErrorKind::Contended
            | ErrorKind::LeaseLost => FailureKind::Conflict,
            ErrorKind::NotAllowed => FailureKind::NotAllowed,
            ErrorKind::Unreachable => FailureKind::Unreachable,
            // `Internal`, and any kind that the SDK gains without a status here.
            _ => FailureKind::Bug,
        }
    }
}

impl From<ClusterError> for Failure {
    fn from(ClusterError(error): ClusterError) -> Failure {
        Failure::from(error)
    }
}

impl From<ProfileError> for Failure {
    fn from(error: ProfileError) -> Failure {
        let advice = match error {
            ProfileError::NotFound => " or --profile",
            ProfileError::Unreadable { .. } => "; choose another with --profile",
            _ => "",
        };
        Failure::usage(format!("{error}{advice}"))
    }
}

/// Collapses all whitespace to single spaces.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exit status of an error, which has the same status and message as the SDK's general error.
    fn status(error: impl Clone + Into<Failure> + Into<anser_client::Error>) -> u8 {
        let failure: Failure = error.clone().into();
        let general: anser_client::Error = error.into();
        assert_eq!(Failure::from(general.clone()), failure);
        assert_eq!(Failure::from(anyhow::Error::from(general)), failure);
        exit_code(&failure)
    }

    #[test]
    fn every_failed_put_has_its_exit_status() {
        for (error, expected) in [
            (PutError::ValueTooLarge { limit: 1 }, 2),
            (PutError::UnknownKeyspace, 2),
            (PutError::UnmeetableLevel { asked: 9, there: 3 }, 2),
            (PutError::BadContext("damaged".to_owned()), 2),
            (PutError::Unavailable { needed: 2, alive: 1 }, 3),
            (PutError::Overloaded, 3),
            (PutError::DiskFull, 3),
            (PutError::NotReady, 3),
            (PutError::Unknown { acked: 1, needed: 2, why: "silence".to_owned() }, 4),
            (PutError::TooManySiblings, 5),
            (PutError::NotAllowed, 6),
            (PutError::Unreachable { tried: 3 }, 7),
        ] {
            assert_eq!(status(error.clone()), expected, "{error:?}");
        }
    }

    #[test]
    fn every_failed_get_has_its_exit_status() {
        for (error, expected) in [
            (GetError::UnknownKeyspace, 2),
            (GetError::Unavailable { needed: 2, alive: 1 }, 3),
            (GetError::NotAnswered { answered: 1, needed: 2, why: "silence".to_owned() }, 4),
            (GetError::NotAllowed, 6),
            (GetError::Unreachable { tried: 3 }, 7),
            (GetError::Nonsense("a ring".to_owned()), 70),
        ] {
            assert_eq!(status(error.clone()), expected, "{error:?}");
        }
    }

    #[test]
    fn every_failed_connection_has_its_exit_status() {
        for (error, expected) in [
            (ConnectError::NoAddress, 2),
            (ConnectError::Credentials("no such file".to_owned()), 2),
            (ConnectError::NotAllowed { why: "another authority".to_owned(), tried: vec![] }, 6),
            (ConnectError::Unreachable { tried: vec![] }, 7),
        ] {
            assert_eq!(status(error.clone()), expected, "{error:?}");
        }
    }

    #[test]
    fn missing_profile_is_a_usage_error() {
        let failure =
            Failure::from(anser_client::HostProfile::from_file("/nowhere/client.toml").unwrap_err());
        assert!(failure.line.starts_with("profile /nowhere/client.toml: "), "{failure}");
        assert_eq!(exit_code(&failure), 2);
    }

    #[test]
    fn a_failure_is_one_line() {
        let failure = Failure::usage("a\nb").at("put\r\ndefault/k");
        assert_eq!(failure.to_string(), "put default/k: a b");
    }
}
