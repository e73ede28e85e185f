//! One entry of the command table.

use super::role::{CommandRole, InScript, KeyAccess, RoleProperties};
use crate::action::Action;
use crate::frame::Frame;
use crate::number;
use crate::parse::{Parsed, Request, is};
use bytes::Bytes;

type Parser = fn(&Request) -> Parsed;

/// A supported command or subcommand.
#[derive(Debug)]
pub struct Spec {
    pub(crate) name: &'static str,
    /// The number of arguments, including the name. A negative number is a minimum.
    pub(crate) arity: i8,
    pub(super) properties: RoleProperties,
    pub(crate) class: CommandClass,
    pub(super) keys: KeyPositions,
    parser: Parser,
}

/// The commands of one data type or purpose.
pub(super) struct CommandFamily {
    /// The group's name in `COMMAND DOCS`.
    pub name: &'static str,
    /// The group's ACL category in `COMMAND INFO`.
    pub category: &'static str,
    pub specs: &'static [Spec],
}

/// Whether a command needs a single executor per key, which an available keyspace cannot guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandClass {
    Merged,
    Conditional,
    /// Conditional in the given case, and otherwise merged.
    ConditionalIf(&'static str),
    /// A transaction or a command on a stream, which only a linearizable keyspace has.
    Transactional,
}

/// The positions of a command's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyPositions {
    None,
    /// From position 1 on. A negative `last` counts from the end.
    Range {
        last: i8,
        step: u8,
    },
    /// One at position 2, after a subcommand.
    Second,
    /// After their number, which is at this position.
    Counted(u8),
    /// One at position 1, and the others after their number at position 2.
    OneThenCounted,
    /// The first half of the arguments after `STREAMS`, which is sought from this position on.
    AfterStreams(u8),
}

impl KeyPositions {
    pub const ONE: KeyPositions = KeyPositions::Range { last: 1, step: 1 };
    pub const TWO: KeyPositions = KeyPositions::Range { last: 2, step: 1 };
    pub const ALL: KeyPositions = KeyPositions::Range { last: -1, step: 1 };
    pub const ALL_BUT_LAST: KeyPositions = KeyPositions::Range { last: -2, step: 1 };
    pub const PAIRS: KeyPositions = KeyPositions::Range { last: -1, step: 2 };

    /// The keys of a request; `None` if their number is invalid.
    pub fn of(self, arguments: &[Bytes]) -> Option<Vec<Bytes>> {
        match self {
            KeyPositions::None => Some(Vec::new()),
            KeyPositions::Range { last, step } => {
                let last = usize::try_from(last).ok().or(arguments.len().checked_add_signed(last.into()))?;
                Some(arguments.get(1..=last)?.iter().step_by(step.into()).cloned().collect())
            }
            KeyPositions::Second => Some(vec![arguments.get(2)?.clone()]),
            KeyPositions::OneThenCounted => {
                Some([KeyPositions::ONE.of(arguments)?, KeyPositions::Counted(2).of(arguments)?].concat())
            }
            KeyPositions::AfterStreams(start) => {
                let mut rest = arguments.get(usize::from(start)..)?.iter();
                rest.find(|argument| is(argument, "streams"))?;
                let count = rest.len() / 2;
                Some(rest.take(count).cloned().collect())
            }
            KeyPositions::Counted(position) => {
                let (count, rest) = arguments.get(position.into()..)?.split_first()?;
                Some(rest.get(..usize::try_from(number::integer(count)?).ok()?)?.to_vec())
            }
        }
    }
}

/// One row of the command table.
pub(super) const fn spec(
    name: &'static str,
    arity: i8,
    role: CommandRole,
    class: CommandClass,
    keys: KeyPositions,
    parser: Parser,
) -> Spec {
    Spec { name, arity, properties: role.properties(), class, keys, parser }
}

impl Spec {
    /// The command that this is a subcommand of.
    pub(super) fn container(&self) -> Option<&'static str> {
        self.name.split_once('|').map(|(container, _)| container)
    }

    pub(super) fn accepts(&self, argument_count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        argument_count == arity || (self.arity < 0 && argument_count > arity)
    }

    /// The name in lower case, such as `get` or `client|id`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the command reads data, and changes none. Scripts do not count.
    pub fn is_read(&self) -> bool {
        self.properties.access == KeyAccess::Read
    }

    /// Whether the command may change data. Scripts do not count.
    pub fn is_write(&self) -> bool {
        self.properties.access == KeyAccess::Write
    }

    /// Whether a client may send the command before it has authenticated.
    pub fn is_allowed_before_login(&self) -> bool {
        self.properties.is_allowed_before_login
    }

    /// Whether a RESP2 connection with subscriptions may send the command.
    pub fn is_allowed_while_subscribed(&self) -> bool {
        self.properties.is_allowed_while_subscribed
    }

    /// Whether the command needs a write grant.
    pub fn needs_write_grant(&self) -> bool {
        self.properties.needs_write_grant
    }

    /// Whether a script may call the command.
    pub fn is_allowed_in_script(&self) -> bool {
        self.properties.in_script == InScript::Allowed
    }

    /// Whether only Redis lets a script call the command.
    pub fn is_missing_in_script(&self) -> bool {
        self.properties.in_script == InScript::Missing
    }

    /// Parses the arguments that [`lookup`](super::lookup) accepted. In a transaction, an error is the
    /// command's reply. `clock` gives the Unix time in milliseconds, and `database` is the selected one.
    pub fn parse(
        &self,
        arguments: &[Bytes],
        clock: &dyn Fn() -> u64,
        database: u32,
    ) -> Result<Action, Frame> {
        (self.parser)(&Request { name: self.name, arguments, clock, database })
    }
}
