//! The roles of commands, which determine who may send a command, and when.
//!
//! Invariant: each role has a row with every property, and no property depends on a command's name.

/// The commands that share their [properties](RoleProperties).
#[derive(Clone, Copy)]
pub(super) enum CommandRole {
    /// Reads data.
    Read,
    /// May change the keys that it names.
    Write,
    /// A `Read` that may wait for data.
    BlockingRead,
    /// A `Write` that may wait for data.
    BlockingWrite,
    /// Reads all keys, in a way that a script cannot.
    Survey,
    /// Deletes all keys.
    Flush,
    /// Sends a message to subscribers.
    Publish,
    /// Adds or removes subscriptions.
    Subscribe,
    /// May authenticate the connection.
    Login,
    /// Closes or resets the connection, in any state.
    Logout,
    /// Checks the connection, even that of a subscriber.
    Ping,
    /// Accesses no data, and works in a script.
    Query,
    /// Accesses no data itself, and no script may call it.
    Control,
    /// Accesses no data, and only Redis lets a script call it.
    Report,
}

/// The properties of the commands of one role.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoleProperties {
    pub access: KeyAccess,
    pub in_script: InScript,
    pub needs_write_grant: bool,
    pub is_blocking: bool,
    pub is_allowed_before_login: bool,
    pub is_allowed_while_subscribed: bool,
}

/// A command's own use of data. That of its script does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAccess {
    None,
    Read,
    Write,
}

/// Whether a script may call a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InScript {
    Allowed,
    Forbidden,
    /// Only Redis allows it.
    Missing,
}

impl CommandRole {
    pub(super) const fn properties(self) -> RoleProperties {
        use InScript::{Allowed, Forbidden, Missing};
        let (access, in_script, needs_write_grant, is_blocking, before_login, while_subscribed) = match self {
            Self::Read => (KeyAccess::Read, Allowed, false, false, false, false),
            Self::Write => (KeyAccess::Write, Allowed, true, false, false, false),
            Self::BlockingRead => (KeyAccess::Read, Allowed, false, true, false, false),
            Self::BlockingWrite => (KeyAccess::Write, Allowed, true, true, false, false),
            Self::Survey => (KeyAccess::Read, Forbidden, false, false, false, false),
            Self::Flush => (KeyAccess::Write, Forbidden, true, false, false, false),
            Self::Publish => (KeyAccess::None, Allowed, true, false, false, false),
            Self::Subscribe => (KeyAccess::None, Forbidden, false, false, false, true),
            Self::Login => (KeyAccess::None, Forbidden, false, false, true, false),
            Self::Logout => (KeyAccess::None, Forbidden, false, false, true, true),
            Self::Ping => (KeyAccess::None, Allowed, false, false, false, true),
            Self::Query => (KeyAccess::None, Allowed, false, false, false, false),
            Self::Control => (KeyAccess::None, Forbidden, false, false, false, false),
            Self::Report => (KeyAccess::None, Missing, false, false, false, false),
        };
        RoleProperties {
            access,
            in_script,
            needs_write_grant,
            is_blocking,
            is_allowed_before_login: before_login,
            is_allowed_while_subscribed: while_subscribed,
        }
    }
}
