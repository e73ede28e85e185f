//! The thread that scans a Redis database and reads its keys.
//!
//! Sizes are read before values, so that no command blocks the source for long or fills its output buffer.
//! Invariant: each key that the scan returns is passed on whole, in consecutive pieces, or as a refusal,
//! unless it has been deleted. A step that loses its connection has passed on nothing that it repeats.

use super::commands::{self, Described, Strings, on_key, too_large};
use super::connection::{ReadError, RedisServer, SourceConnection};
use super::database::{RedisDatabase, RedisShard};
use super::link::RedisLink;
use super::paged::{PAGE_ELEMENTS_MAX, PagedRead, cannot_spool};
use super::pieces::{PieceCutter, Size};
use super::stream;
use super::survey::ServerSurvey;
use crate::bulk::collections::needs_linearizable;
use crate::bulk::saved::SavedKey;
use crate::bulk::writer::queue;
use crate::clock::now_ms;
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::{Key, StoredValue};
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::types::operation::Kind;
use bytes::Bytes;
use redis::Cmd;
use std::collections::{BTreeSet, VecDeque};
use std::mem;

/// The size at which a pipeline of reads ends.
const BATCH_BYTES: usize = 1024 * 1024;
/// The size of an element, for planning a pipeline.
const ASSUMED_ELEMENT_BYTES: usize = 256;
/// The reply to `PTTL` and `PEXPIRETIME` for a key that does not exist.
const NO_KEY: i64 = -2;
/// Most scans of one server. A further one starts when a lost connection has voided the cursor.
const SCANS_MAX: u32 = 4;

/// A message from the reader thread.
pub(super) enum Event {
    /// The first event, once every server has been reached.
    Connected {
        keys: Option<u64>,
        has_exact_expiry: bool,
    },
    /// A key, or a piece of one.
    Read(SavedKey),
    Refused {
        key: Bytes,
        failure: Failure,
    },
    /// A server is scanned again, after this many of its keys were read.
    Restarted {
        keys: u64,
    },
    /// The last event. It hands over the connections.
    Ended(Result<RedisDatabase, Failure>),
}

/// Starts the thread. It ends when the receiver is dropped.
pub(super) fn start(server: RedisServer, is_linearizable: bool) -> queue::QueueReceiver<Event> {
    let (sender, events) = queue::new();
    std::thread::spawn(move || {
        let result = read_database(server, is_linearizable, &sender);
        let _receiver_is_gone = send(&sender, Event::Ended(result));
    });
    events
}

fn read_database(
    server: RedisServer,
    is_linearizable: bool,
    sender: &queue::QueueSender<Event>,
) -> Result<RedisDatabase, Failure> {
    let mut database = RedisDatabase::open(server)?;
    let shards = || database.shards.iter();
    for warning in shards().flat_map(|shard| &shard.survey.warnings).collect::<BTreeSet<_>>() {
        output::note(&format!("warning: {warning}"));
    }
    let keys = shards().try_fold(0, |sum: u64, shard| sum.checked_add(shard.link.keys?));
    let has_exact_expiry = shards().all(|shard| shard.survey.has_exact_expiry);
    send(sender, Event::Connected { keys, has_exact_expiry })?;
    database.each(|RedisShard { link, survey, .. }| {
        Reader { survey, is_linearizable, sender, keys_read: 0 }.read_server(link)
    })?;
    database.require_unchanged()?;
    Ok(database)
}

fn send(sender: &queue::QueueSender<Event>, event: Event) -> Result<(), ReadError> {
    let bytes = match &event {
        Event::Read(saved) => saved.bytes(),
        Event::Refused { key, .. } => key.len(),
        _ => 0,
    };
    let sent = sender.send(event, bytes);
    sent.map_err(|_| ReadError::Fatal(Failure::new(FailureKind::Interrupted, "the copy has stopped")))
}

/// Reads one server.
struct Reader<'a> {
    survey: &'a ServerSurvey,
    is_linearizable: bool,
    sender: &'a queue::QueueSender<Event>,
    /// The keys that the current scan has passed on.
    keys_read: u64,
}

impl Reader<'_> {
    fn read_server(mut self, link: &mut RedisLink) -> Result<(), Failure> {
        for _ in 0..SCANS_MAX {
            if self.scan(link)? {
                return Ok(());
            }
            send(self.sender, Event::Restarted { keys: mem::take(&mut self.keys_read) })?;
        }
        let line = format!(
            "{SCANS_MAX} scans were cut short by lost connections; a scan can continue only if `INFO` shows \
             that the server has not restarted"
        );
        Err(Failure::new(FailureKind::Unreachable, line))
    }

    /// Reads all keys. Returns false if the cursor has become void.
    fn scan(&mut self, link: &mut RedisLink) -> Result<bool, ReadError> {
        let generation = link.generation;
        let mut cursor = 0;
        loop {
            let (next, names): (u64, Strings) = link.call(commands::scan(cursor))?;
            let keys = self.describe(link, names)?;
            self.read_values(link, keys)?;
            if link.generation != generation || next == 0 {
                return Ok(link.generation == generation);
            }
            cursor = next;
        }
    }

    fn describe(&self, link: &mut RedisLink, names: Strings) -> Result<Vec<Described>, ReadError> {
        let mut keys = Vec::new();
        for name in names.into_iter().map(Bytes::from) {
            let key = Key::new(name.clone()).map_err(|error| ReadError::Refused(error.to_string()));
            keys.extend(self.unless_refused(&name, key)?);
        }
        let names = link.pipeline::<String>(keys.iter().map(|key| on_key("TYPE", key)))?;
        let mut typed = Vec::new();
        for (key, name) in keys.into_iter().zip(names) {
            let kind = name.and_then(|name| commands::kind(&name));
            let kind = self.unless_refused(key.as_bytes(), kind)?.flatten();
            typed.extend(kind.map(|kind| (key, kind)));
        }
        let lengths = link.pipeline(typed.iter().map(|(key, kind)| commands::length(key, *kind)))?;
        let mut described = Vec::new();
        for ((key, kind), length) in typed.into_iter().zip(lengths) {
            let length = match length {
                Ok(bytes) if kind == Kind::String && bytes > VALUE_BYTES_MAX => Err(too_large()),
                length => length,
            };
            let length = self.unless_refused(key.as_bytes(), length)?;
            described.extend(length.map(|length| Described { key, kind, length }));
        }
        Ok(described)
    }

    fn read_values(&mut self, link: &mut RedisLink, keys: Vec<Described>) -> Result<(), ReadError> {
        let (mut paged, mut unread): (VecDeque<_>, VecDeque<_>) =
            keys.into_iter().partition(|one| match one.kind {
                Kind::String => false,
                Kind::Stream => true,
                Kind::Map if self.survey.may_expire_fields => true,
                _ => one.length > PAGE_ELEMENTS_MAX,
            });
        while !unread.is_empty() {
            match link.run(|connection| self.read_first_values(connection, &mut unread)) {
                Err(ReadError::TooLarge) => paged.extend(unread.pop_front()),
                result => result?,
            }
        }
        for one in paged {
            let result = self.read_pages(link, &one.key, one.kind);
            self.unless_refused(one.key.as_bytes(), result)?;
        }
        Ok(())
    }

    /// Reads the values and expiry times of the first keys in one pipeline, and removes each that is done.
    fn read_first_values(
        &mut self,
        connection: &mut SourceConnection,
        unread: &mut VecDeque<Described>,
    ) -> Result<(), ReadError> {
        let mut requests = Vec::new();
        let mut bytes = 0;
        for Described { key, kind, length } in unread.iter() {
            requests.push([commands::whole_value(key, *kind), self.expiry_request(key)]);
            bytes += if *kind == Kind::String { *length } else { length * ASSUMED_ELEMENT_BYTES };
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let count = requests.len();
        let sent_at_ms = now_ms();
        connection.send(requests.into_iter().flatten())?;
        for _ in 0..count {
            let Some(one) = unread.front() else { break };
            let result = self.receive_value(connection, one, sent_at_ms);
            self.unless_refused(one.key.as_bytes(), result)?;
            unread.pop_front();
        }
        Ok(())
    }

    fn receive_value(
        &mut self,
        connection: &mut SourceConnection,
        Described { key, kind, .. }: &Described,
        sent_at_ms: u64,
    ) -> Result<(), ReadError> {
        let strings = match kind {
            Kind::String => connection.receive::<Option<Vec<u8>>>().map(Strings::from_iter),
            _ => connection.receive(),
        };
        // After a refusal, the reply with the expiry time still follows.
        if let Err(error @ (ReadError::TooLarge | ReadError::Lost(_) | ReadError::Fatal(_))) = strings {
            return Err(error);
        }
        let expiry = connection.receive()?;
        if expiry == NO_KEY {
            return Ok(());
        }
        let expires_at_ms = self.expiry_time(expiry, sent_at_ms);
        if *kind == Kind::String {
            return self.pass_on(strings?.pop().map(|value| SavedKey {
                key: key.clone(),
                versions: vec![StoredValue::new(value, expires_at_ms)],
                collections: Vec::new(),
                revision: None,
                piece: None,
            }));
        }
        let elements = commands::elements(*kind, strings?)?;
        let mut size = Size::new(self.is_linearizable);
        elements.iter().try_for_each(|element| size.add(*kind, element))?;
        let mut pieces = PieceCutter::new(key.clone(), *kind, expires_at_ms, self.is_linearizable);
        for element in elements {
            self.pass_on(pieces.push(element)?)?;
        }
        self.pass_on(pieces.finish()?)
    }

    fn read_pages(&mut self, link: &mut RedisLink, key: &Key, kind: Kind) -> Result<(), ReadError> {
        if kind == Kind::String {
            return Err(too_large());
        }
        if kind == Kind::Stream && !self.is_linearizable {
            return Err(ReadError::Refused(needs_linearizable().to_string()));
        }
        let expiry = link.call(self.expiry_request(key))?;
        if expiry == NO_KEY {
            return Ok(());
        }
        let mut pieces =
            PieceCutter::new(key.clone(), kind, self.expiry_time(expiry, now_ms()), self.is_linearizable);
        let size = Size::new(self.is_linearizable);
        let generation = link.generation;
        let read = match kind {
            Kind::Stream => stream::read(key, size, &mut |command| link.call(command)),
            _ => PagedRead { key, kind, may_expire_fields: self.survey.may_expire_fields, size }.run(link),
        };
        let mut spool = match read {
            // The collection's cursor has become void too. The next scan reads it again.
            Ok(_) | Err(ReadError::Refused(_)) if link.generation != generation => return Ok(()),
            read => read?,
        };
        while let Some(elements) = spool.next_run().map_err(cannot_spool)? {
            for element in elements {
                self.pass_on(pieces.push(element)?)?;
            }
        }
        self.pass_on(pieces.finish()?)
    }

    fn expiry_request(&self, key: &Key) -> Cmd {
        on_key(if self.survey.has_exact_expiry { "PEXPIRETIME" } else { "PTTL" }, key)
    }

    fn expiry_time(&self, reply: i64, sent_at_ms: u64) -> Option<u64> {
        let start_ms = if self.survey.has_exact_expiry { 0 } else { sent_at_ms };
        u64::try_from(reply).ok().map(|ms| start_ms.saturating_add(ms))
    }

    fn pass_on(&mut self, saved: Option<SavedKey>) -> Result<(), ReadError> {
        let Some(saved) = saved else { return Ok(()) };
        self.keys_read += u64::from(!saved.is_continuation());
        send(self.sender, Event::Read(saved))
    }

    /// Reports the key if `result` is a refusal, and passes other errors on.
    fn unless_refused<T>(&self, key: &Bytes, result: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
        let Err(ReadError::Refused(reason)) = result else { return result.map(Some) };
        send(self.sender, Event::Refused { key: key.clone(), failure: Failure::usage(reason) }).map(|()| None)
    }
}
