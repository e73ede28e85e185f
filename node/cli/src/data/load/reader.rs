//! The thread that parses the input and queues its rows for the workers.

use super::duplicates::{Keys, LastRows};
use super::float_keys::FloatKeys;
use super::input::Input;
use super::row::Row;
use super::source::{self, Place, Reading, Record};
use crate::failure::Failure;
use encoding_rs::Encoding;
use indicatif::ProgressBar;
use std::thread::JoinHandle;
use tokio::sync::mpsc;

/// Capacity of the queue between the reader and the workers.
const READ_AHEAD_ROWS: usize = 64;

/// A row in the workers' queue.
pub(super) struct Next {
    pub place: Place,
    /// The parsed row, or the reason why it is invalid.
    pub row: Result<Row, String>,
    /// Whether the key is a duplicate: of an earlier row when storing, or of a later row when verifying.
    pub repeated: bool,
}

/// The input and the options for reading it.
pub(super) struct Reader {
    pub input: Input,
    pub reading: Reading,
    pub encoding: Option<&'static Encoding>,
    /// Rows before this line or element are skipped.
    pub from: u64,
    /// Whether rows are verified. That needs a first pass to find the last row of each key.
    pub compares: bool,
    pub bar: ProgressBar,
}

/// The result of the reader thread.
pub(super) struct Ended {
    pub read: Result<(), Failure>,
    /// The last row that was skipped because of `--from`.
    pub passed_over: Option<Place>,
    /// Whether there were too many keys to detect all duplicates.
    pub keys_forgotten: bool,
    /// Remarks on how the file was interpreted.
    pub notes: Vec<String>,
}

impl Reader {
    /// Spawns the reader thread.
    pub fn start(self) -> (mpsc::Receiver<Next>, JoinHandle<Ended>) {
        let (sender, rows) = mpsc::channel(READ_AHEAD_ROWS);
        (rows, std::thread::spawn(move || self.read(&sender)))
    }

    fn read(self, sender: &mpsc::Sender<Next>) -> Ended {
        let mut ended = Ended { read: Ok(()), passed_over: None, keys_forgotten: false, notes: Vec::new() };
        ended.read = self.read_rows(sender, &mut ended);
        ended
    }

    fn read_rows(self, sender: &mpsc::Sender<Next>, ended: &mut Ended) -> Result<(), Failure> {
        let Reader { mut input, reading, encoding, from, compares, bar } = self;
        let (mut keys, mut last_rows) = (Keys::default(), LastRows::default());
        if compares {
            let (first, second) = input.twice()?;
            let mut sink = |Record { place, row }| {
                if let Ok(row) = row {
                    last_rows.take(&row.key, place.number());
                }
                !sender.is_closed()
            };
            // The second pass encounters the same error, and reports it.
            let _told_later =
                source::read(&mut first.text(encoding, &bar)?, &reading, &mut Vec::new(), &mut sink);
            last_rows.end();
            input = second;
        }
        let mut float_keys = FloatKeys::default();
        let mut sink = |Record { place, row }: Record| {
            if place.number() < from {
                ended.passed_over = Some(place);
                return true;
            }
            if let Ok(row) = &row {
                float_keys.check(place, &row.key);
            }
            let repeated = row.as_ref().is_ok_and(|row| match compares {
                true => last_rows.comes_again(&row.key, place.number()),
                false => keys.came(&row.key),
            });
            sender.blocking_send(Next { place, row, repeated }).is_ok()
        };
        let read = source::read(&mut input.text(encoding, &bar)?, &reading, &mut ended.notes, &mut sink);
        ended.notes.extend(float_keys.warning());
        ended.keys_forgotten = keys.full || last_rows.is_full();
        read
    }
}
