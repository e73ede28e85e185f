//! Parsed requests: the work that a command asks for, with its arguments checked.

mod stream_read;

pub use stream_read::{PendingPages, StreamDelivery, StreamRead};

use crate::combine::Combine;
use crate::compound::Compound;
use crate::frame::{Frame, Protocol};
use crate::pattern::Pattern;
use crate::pubsub::{PubSubQuery, Publication, SubscriptionAction};
use crate::render::{Render, type_name};
use crate::sentinel::SentinelQuery;
use anser_model::Key;
use anser_model::types::operation::{Command, Kind, Reply};
use bytes::Bytes;
use std::fmt;

/// A parsed request.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A request whose reply depends on no state: `PING`, `TIME` or a read of the empty key, for example.
    Reply(Frame),
    /// One command on one key.
    Key {
        /// The key.
        key: Key,
        /// The command.
        command: Command,
        /// Turns the command's reply into the request's.
        render: Render,
    },
    /// A request that is split by key, and so is not atomic.
    Keys {
        /// At least one command. Those of a repeated key must execute in this order.
        parts: Vec<(Key, Command)>,
        /// Turns the commands' replies into the request's.
        combine: Combine,
    },
    /// A pop from the first of several keys that exists.
    Pop(Box<Pop>),
    /// `XREAD` or `XREADGROUP`.
    StreamRead(Box<StreamRead>),
    /// A request that is atomic across several keys.
    Compound {
        /// The request.
        compound: Compound,
        /// The time to wait for an item in its [source list](Compound::source_list).
        blocking: Blocking,
    },
    /// A request on all keys of the selected keyspace.
    Keyspace(KeyspaceAction),
    /// A request that controls a transaction.
    Transaction(TransactionAction),
    /// A request that runs or manages scripts.
    Script(ScriptAction),
    /// `PUBLISH`.
    Publish(Publication),
    /// A request on the connection or the server.
    Connection(ConnectionAction),
}

/// `LMPOP`, `ZMPOP` and the blocking pops.
#[derive(Clone, Debug, PartialEq)]
pub struct Pop {
    /// At least one key, in the order of preference.
    pub keys: Vec<Key>,
    /// The pop, to execute on one key after another.
    pub command: Command,
    /// A read for polling. The pop has no effect if this replies `Integer(0)`.
    pub probe: Command,
    /// The time to wait if no key exists.
    pub blocking: Blocking,
    /// Whether the reply nests the elements in an array, as for `LMPOP`.
    pub(crate) is_nested: bool,
}

impl Pop {
    /// The request's reply if no key exists, also after a timeout.
    pub const NOTHING: Frame = Frame::NullArray;

    /// The request's reply, given that of `command` on `key`. `None` if the key does not exist.
    pub fn frame(&self, key: &Key, reply: Reply) -> Option<Frame> {
        crate::render::popped(key, reply, self.is_nested)
    }
}

/// The time that a pop waits for an element, or a read of streams for an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocking {
    /// It does not wait.
    No,
    /// At most this many milliseconds; never 0, and at most `i64::MAX`.
    ForMs(u64),
    /// Without a time limit.
    Forever,
}

/// A request on all keys of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyspaceAction {
    /// `SCAN`. Reply: [`Scan::frame`].
    Scan(Scan),
    /// `KEYS`.
    Keys(Pattern),
    /// `DBSIZE`.
    Size,
    /// `RANDOMKEY`.
    RandomKey,
    /// `FLUSHDB`.
    Flush,
    /// `FLUSHALL`.
    FlushAll,
}

/// The arguments of `SCAN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The position to continue from; 0 at the start.
    pub cursor: u64,
    /// `MATCH`.
    pub pattern: Option<Pattern>,
    /// `COUNT`: the number of keys to examine; at least 1, without an upper limit.
    pub count: u64,
    /// `TYPE`, as given. An unknown name matches no key.
    pub type_name: Option<Bytes>,
}

impl Scan {
    /// Whether a key passes `MATCH` and `TYPE`.
    pub fn accepts(&self, key: &[u8], kind: Kind) -> bool {
        self.type_name.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(type_name(kind).as_bytes()))
            && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(key))
    }

    /// The reply: the next cursor, which is 0 at the end, and the keys.
    pub fn frame(cursor: u64, keys: impl IntoIterator<Item = Bytes>) -> Frame {
        crate::render::page(cursor, keys.into_iter().map(Frame::Bulk))
    }
}

/// A request that controls a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionAction {
    /// `MULTI`.
    Multi,
    /// `EXEC`.
    Exec,
    /// `DISCARD`.
    Discard,
    /// `WATCH`. The empty key is left out, since it never changes.
    Watch(Vec<Key>),
    /// `UNWATCH`.
    Unwatch,
}

/// A request that runs or manages scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptAction {
    /// `EVAL`, `EVALSHA` and their `_RO` forms.
    Eval {
        /// The script.
        source: ScriptSource,
        /// The script's `KEYS`. Only those that it uses must be valid keys.
        keys: Vec<Bytes>,
        /// The script's `ARGV`.
        arguments: Vec<Bytes>,
        /// Whether the script must not write.
        is_read_only: bool,
    },
    /// `SCRIPT LOAD`, with the script's text.
    Load(Bytes),
    /// `SCRIPT EXISTS`, with SHA-1 names in lower case.
    Exists(Vec<Bytes>),
    /// `SCRIPT FLUSH`.
    Flush,
}

/// The script to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptSource {
    /// The script's text.
    Text(Bytes),
    /// The SHA-1 name of a cached script, in lower case.
    Sha(Bytes),
}

/// A request on the connection or the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionAction {
    /// `HELLO`.
    Hello {
        /// The new protocol version; `None` keeps the current one.
        protocol: Option<Protocol>,
        /// `AUTH`.
        credentials: Option<Credentials>,
        /// `SETNAME`, as for [`ClientAction::SetName`].
        name: Option<Bytes>,
    },
    /// `AUTH`.
    Auth(Credentials),
    /// `QUIT`.
    Quit,
    /// `RESET`.
    Reset,
    /// `SELECT`.
    Select(u32),
    /// `CLIENT`.
    Client(ClientAction),
    /// `SUBSCRIBE` and its relatives.
    Subscription(SubscriptionAction),
    /// `PUBSUB`.
    PubSub(PubSubQuery),
    /// `SENTINEL`.
    Sentinel(SentinelQuery),
    /// `ROLE`.
    Role,
    /// `INFO`, with the requested sections in lower case.
    Info(Vec<Bytes>),
    /// `CONFIG GET`, with patterns in lower case.
    ConfigGet(Vec<Pattern>),
    /// `WAIT`.
    Wait {
        /// The number of replicas to wait for.
        replicas: i64,
        /// The time limit; 0 for none.
        timeout_ms: u64,
    },
    /// `WAITAOF`. Its arguments are valid, and have no effect.
    WaitForSync,
}

/// A subcommand of `CLIENT`. Names and versions have only the characters `!` to `~`, and may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAction {
    /// `SETNAME`. An empty name removes the name.
    SetName(Bytes),
    /// `GETNAME`.
    GetName,
    /// `SETINFO LIB-NAME`.
    SetLibraryName(Bytes),
    /// `SETINFO LIB-VER`.
    SetLibraryVersion(Bytes),
    /// `ID`.
    Id,
    /// `INFO`.
    Info,
    /// `LIST`.
    List {
        /// The connections to list; `None` for all.
        ids: Option<Vec<u64>>,
        /// Whether they must be subscribers, or must not; `None` for both.
        is_subscribed: Option<bool>,
    },
}

/// The arguments of `AUTH`. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name; `None` if only a password was given.
    pub user: Option<Bytes>,
    /// The password.
    pub password: Bytes,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}
