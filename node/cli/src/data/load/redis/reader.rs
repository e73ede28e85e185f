//! The thread that scans a Redis database and reads its keys.
//!
//! Sizes are read before values, so that no command blocks the source for long or fills its output buffer.
//! Invariant: each key that the scan returns is passed on whole, in consecutive pieces, or as a refusal,
//! unless it has been deleted.

use super::commands::{self, Described, Strings, on_key, too_large};
use super::connection::{Connection, ReadError, Server};
use super::paged::{PAGE_ELEMENTS_MAX, PagedRead, cannot_spool};
use super::pieces::{Pieces, Size};
use super::survey::Survey;
use crate::data::backup::contents::now_ms;
use crate::data::bulk::queue;
use crate::data::saved::SavedKey;
use crate::failure::{Failure, FailureKind};
use anser_client::{Key, StoredValue};
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::operation::Kind;
use bytes::Bytes;
use redis::{Cmd, cmd};

/// The keys per `SCAN`.
const BATCH_KEYS: usize = 256;
/// The size at which a pipeline of reads ends.
const BATCH_BYTES: usize = 1024 * 1024;
/// The size of an element, for planning a pipeline.
const ASSUMED_ELEMENT_BYTES: usize = 256;
/// The reply to `PTTL` and `PEXPIRETIME` for a key that does not exist.
const NO_KEY: i64 = -2;

/// A message from the reader thread.
pub(super) enum Event {
    /// The first event after a successful login.
    Connected(Survey),
    /// A key, or a piece of one.
    Read(SavedKey),
    Refused {
        key: Bytes,
        failure: Failure,
    },
    /// The last event.
    Ended(Result<(), Failure>),
}

/// Starts the thread. It ends when the receiver is dropped.
pub(super) fn start(server: Server, is_linearizable: bool) -> queue::Receiver<Event> {
    let (sender, events) = queue::new();
    std::thread::spawn(move || {
        let mut outbox = Outbox { sender };
        let result = read_database(&server, is_linearizable, &mut outbox);
        let _receiver_is_gone = outbox.push(Event::Ended(result));
    });
    events
}

fn read_database(server: &Server, is_linearizable: bool, outbox: &mut Outbox) -> Result<(), Failure> {
    let mut connection = Connection::open(server)?;
    let survey = Survey::take(&mut connection, server.url.database)?;
    outbox.push(Event::Connected(survey.clone()))?;
    let mut reader = Reader { connection, survey, is_linearizable, outbox };
    let mut cursor = 0;
    loop {
        let scan = cmd("SCAN").arg(cursor).arg("COUNT").arg(BATCH_KEYS).take();
        let (next, names): (u64, Strings) = reader.connection.call(scan)?;
        let keys = reader.describe(names)?;
        reader.read_values(keys)?;
        if next == 0 {
            return Ok(());
        }
        cursor = next;
    }
}

/// Queues events.
struct Outbox {
    sender: queue::Sender<Event>,
}

impl Outbox {
    fn push(&mut self, event: Event) -> Result<(), ReadError> {
        let bytes = if let Event::Read(saved) = &event { saved.bytes() } else { 0 };
        let sent = self.sender.send(event, bytes);
        sent.map_err(|_| ReadError::Fatal(Failure::new(FailureKind::Interrupted, "the copy has stopped")))
    }

    fn push_read(&mut self, saved: Option<SavedKey>) -> Result<(), ReadError> {
        saved.map_or(Ok(()), |saved| self.push(Event::Read(saved)))
    }

    /// Reports the key if `result` is a refusal, and passes other errors on.
    fn unless_refused<T>(
        &mut self,
        key: &Bytes,
        result: Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        let Err(ReadError::Refused(reason)) = result else { return result.map(Some) };
        self.push(Event::Refused { key: key.clone(), failure: Failure::usage(reason) }).map(|()| None)
    }
}

struct Reader<'a> {
    connection: Connection<'a>,
    survey: Survey,
    is_linearizable: bool,
    outbox: &'a mut Outbox,
}

impl Reader<'_> {
    /// Reads the types and then the lengths of some keys, in a pipeline each.
    fn describe(&mut self, names: Strings) -> Result<Vec<Described>, ReadError> {
        let mut keys = Vec::new();
        for name in names.into_iter().map(Bytes::from) {
            let key = Key::new(name.clone()).map_err(|error| ReadError::Refused(error.to_string()));
            keys.extend(self.outbox.unless_refused(&name, key)?);
        }
        self.connection.send(keys.iter().map(|key| on_key("TYPE", key)))?;
        let mut typed = Vec::new();
        for key in keys {
            let kind = self.connection.receive().and_then(|name: String| commands::kind(&name));
            let kind = self.outbox.unless_refused(key.as_bytes(), kind)?.flatten();
            typed.extend(kind.map(|kind| (key, kind)));
        }
        self.connection.send(typed.iter().map(|(key, kind)| commands::length(key, *kind)))?;
        let mut described = Vec::new();
        for (key, kind) in typed {
            let length = match self.connection.receive() {
                Ok(bytes) if kind == Kind::String && bytes > VALUE_BYTES_MAX => Err(too_large()),
                length => length,
            };
            let length = self.outbox.unless_refused(key.as_bytes(), length)?;
            described.extend(length.map(|length| Described { key, kind, length }));
        }
        Ok(described)
    }

    fn read_values(&mut self, keys: Vec<Described>) -> Result<(), ReadError> {
        let (mut paged, small): (Vec<_>, Vec<_>) = keys.iter().partition(|one| match one.kind {
            Kind::String => false,
            Kind::Map if self.survey.may_expire_fields => true,
            _ => one.length > PAGE_ELEMENTS_MAX,
        });
        let mut unread = small.iter();
        while !unread.as_slice().is_empty() {
            let sent_at_ms = now_ms();
            let count = self.request_values(unread.as_slice())?;
            for one in unread.by_ref().take(count) {
                let result = self.receive_value(one, sent_at_ms);
                if matches!(result, Err(ReadError::TooLarge)) {
                    paged.push(one);
                    break;
                }
                self.outbox.unless_refused(one.key.as_bytes(), result)?;
            }
        }
        for one in paged {
            let result = self.read_pages(&one.key, one.kind);
            self.outbox.unless_refused(one.key.as_bytes(), result)?;
        }
        Ok(())
    }

    /// Requests the values and expiry times of the first keys, and returns their number.
    fn request_values(&mut self, keys: &[&Described]) -> Result<usize, ReadError> {
        let mut requests = Vec::new();
        let mut bytes = 0;
        for Described { key, kind, length } in keys {
            requests.push([commands::whole_value(key, *kind), self.expiry_request(key)]);
            bytes += if *kind == Kind::String { *length } else { length * ASSUMED_ELEMENT_BYTES };
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let count = requests.len();
        self.connection.send(requests.into_iter().flatten()).map(|()| count)
    }

    fn receive_value(
        &mut self,
        Described { key, kind, .. }: &Described,
        sent_at_ms: u64,
    ) -> Result<(), ReadError> {
        let strings = match kind {
            Kind::String => self.connection.receive::<Option<Vec<u8>>>().map(Strings::from_iter),
            _ => self.connection.receive(),
        };
        // After a refusal, the reply with the expiry time still follows.
        if let Err(error @ (ReadError::TooLarge | ReadError::Fatal(_))) = strings {
            return Err(error);
        }
        let expiry = self.connection.receive()?;
        if expiry == NO_KEY {
            return Ok(());
        }
        let expires_at_ms = self.expiry_time(expiry, sent_at_ms);
        if *kind == Kind::String {
            return self.outbox.push_read(strings?.pop().map(|value| SavedKey {
                key: key.clone(),
                versions: vec![StoredValue::new(value, expires_at_ms)],
                collections: Vec::new(),
                revision: None,
                piece: None,
            }));
        }
        let elements = commands::elements(*kind, strings?)?;
        let mut size = Size::new(self.is_linearizable);
        elements.iter().try_for_each(|element| size.add(element))?;
        let mut pieces = Pieces::new(key.clone(), *kind, expires_at_ms, self.is_linearizable);
        for element in elements {
            self.outbox.push_read(pieces.push(element)?)?;
        }
        self.outbox.push_read(pieces.finish()?)
    }

    fn read_pages(&mut self, key: &Key, kind: Kind) -> Result<(), ReadError> {
        if kind == Kind::String {
            return Err(too_large());
        }
        let expiry = self.connection.call(self.expiry_request(key))?;
        if expiry == NO_KEY {
            return Ok(());
        }
        let mut pieces =
            Pieces::new(key.clone(), kind, self.expiry_time(expiry, now_ms()), self.is_linearizable);
        let size = Size::new(self.is_linearizable);
        let read = PagedRead { key, kind, may_expire_fields: self.survey.may_expire_fields, size };
        let mut spool = read.run(&mut self.connection)?;
        while let Some(elements) = spool.next_run().map_err(cannot_spool)? {
            for element in elements {
                self.outbox.push_read(pieces.push(element)?)?;
            }
        }
        self.outbox.push_read(pieces.finish()?)
    }

    fn expiry_request(&self, key: &Key) -> Cmd {
        on_key(if self.survey.has_exact_expiry { "PEXPIRETIME" } else { "PTTL" }, key)
    }

    fn expiry_time(&self, reply: i64, sent_at_ms: u64) -> Option<u64> {
        let start_ms = if self.survey.has_exact_expiry { 0 } else { sent_at_ms };
        u64::try_from(reply).ok().map(|ms| start_ms.saturating_add(ms))
    }
}
