//! The thread that parses the input and queues its rows for the writer.

use super::duplicates::{LastRows, SeenKeys};
use super::float_keys::FloatKeys;
use super::input::LoadInput;
use super::record::{InputPosition, InputRecord};
use super::source::{self, ParseOptions};
use crate::bulk::saved::is_stream;
use crate::bulk::writer::{Content, ImportRow, queue};
use crate::failure::Failure;
use crate::output;
use anser_client::Key;
use encoding_rs::Encoding;
use indicatif::ProgressBar;
use std::thread::JoinHandle;

/// A row in the queue.
pub(super) struct QueuedRow {
    pub position: InputPosition,
    /// The parsed row, or the reason why it is invalid.
    pub row: Result<ImportRow, String>,
    /// Whether the key is a duplicate: of an earlier row when storing, or of a later row when verifying.
    pub repeated: bool,
}

/// The input and the options for reading it.
pub(super) struct InputReader {
    pub input: LoadInput,
    pub options: ParseOptions,
    pub encoding: Option<&'static Encoding>,
    /// Rows before this line or element are skipped.
    pub from: u64,
    /// Whether rows are verified. That needs a first pass to find the last row of each key.
    pub verify: bool,
    pub bar: ProgressBar,
}

/// The result of the reader thread.
pub(super) struct ReaderResult {
    pub read: Result<(), Failure>,
    /// The last row that was skipped because of `--from`.
    pub last_skipped: Option<InputPosition>,
    /// Whether there were too many keys to detect all duplicates.
    pub key_limit_reached: bool,
    /// Remarks on how the file was interpreted.
    pub notes: Vec<String>,
}

impl InputReader {
    /// Spawns the reader thread.
    pub fn start(self) -> (queue::QueueReceiver<QueuedRow>, JoinHandle<ReaderResult>) {
        let (sender, rows) = queue::new();
        (rows, std::thread::spawn(move || self.read(&sender)))
    }

    fn read(self, sender: &queue::QueueSender<QueuedRow>) -> ReaderResult {
        let mut result =
            ReaderResult { read: Ok(()), last_skipped: None, key_limit_reached: false, notes: Vec::new() };
        result.read = self.read_rows(sender, &mut result);
        result
    }

    fn read_rows(
        self,
        sender: &queue::QueueSender<QueuedRow>,
        result: &mut ReaderResult,
    ) -> Result<(), Failure> {
        let InputReader { mut input, options, encoding, from, verify, bar } = self;
        let mut keys = SeenKeys::default();
        let mut last_rows = LastRows::default();
        if verify {
            let (first, second) = input.twice()?;
            let mut sink = |InputRecord { position, row }| {
                if let Ok(row) = row
                    && !row.is_continuation()
                {
                    last_rows.take(&row.key, position.number());
                }
                !sender.is_closed()
            };
            // The second pass encounters the same error, and reports it.
            let _reported_later =
                source::read(&mut first.text(encoding, &bar)?, &options, &mut Vec::new(), &mut sink);
            last_rows.end();
            input = second;
        }
        let mut float_keys = FloatKeys::default();
        let mut ends_in_collection = false;
        let mut stream = UnfinishedStream::default();
        let mut sink = |InputRecord { position, row }: InputRecord| {
            if position.number() < from {
                result.last_skipped = Some(position);
                return true;
            }
            if let Ok(row) = &row {
                float_keys.check(position, &row.key);
                ends_in_collection = row.content.piece().is_some_and(|piece| !piece.is_last);
                stream.advance(position, row, sender);
            }
            let repeated = row.as_ref().is_ok_and(|row| match verify {
                true => last_rows.has_later_row(&row.key, position.number()),
                false => !row.is_continuation() && keys.is_duplicate(&row.key),
            });
            let bytes = row.as_ref().map_or_else(String::len, ImportRow::bytes);
            sender.send(QueuedRow { position, row, repeated }, bytes).is_ok()
        };
        let read = source::read(&mut input.text(encoding, &bar)?, &options, &mut result.notes, &mut sink);
        result.notes.extend(float_keys.warning());
        result.key_limit_reached = keys.full || last_rows.is_full();
        if read.is_ok() && ends_in_collection && !sender.is_closed() {
            let warning = "warning: the input ends before the last row of a collection; it may be truncated";
            result.notes.push(warning.to_owned());
            stream.fail(sender);
        }
        read
    }
}

/// The key and latest row of a stream whose last row is still to come. That row has the header, without which
/// the stream could reuse IDs.
#[derive(Default)]
struct UnfinishedStream(Option<(Key, InputPosition)>);

impl UnfinishedStream {
    /// Records the next row. One with another key fails the stream.
    fn advance(&mut self, position: InputPosition, row: &ImportRow, sender: &queue::QueueSender<QueuedRow>) {
        if self.0.as_ref().is_some_and(|(key, _)| *key != row.key) {
            self.fail(sender);
        }
        let is_unfinished = matches!(&row.content, Content::Collection { collection, piece: Some(piece), .. }
            if !piece.is_last && is_stream(collection));
        self.0 = is_unfinished.then(|| (row.key.clone(), position));
    }

    /// Queues a failed row in place of the missing ones, if there are any.
    fn fail(&mut self, sender: &queue::QueueSender<QueuedRow>) {
        let Some((key, position)) = self.0.take() else { return };
        let key = output::key(&key);
        let reason =
            format!("{key}: the stream lacks its last row, and may reuse IDs; load a complete export");
        let bytes = reason.len();
        let _closed = sender.send(QueuedRow { position, row: Err(reason), repeated: false }, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn piece(kind: &str, item: &str, offset: u64, is_last: bool) -> String {
        let version = format!(r#"{{"type":"{kind}","items":[{item}],"offset":{offset},"last":{is_last}}}"#);
        format!(r#"{{"key":"{kind}","versions":[{version}]}}"#)
    }

    async fn failed_lines(lines: &[&str]) -> Vec<u64> {
        let reader = InputReader {
            input: LoadInput::Stream(Box::new(Cursor::new(lines.join("\n")))),
            options: ParseOptions::default(),
            encoding: None,
            from: 1,
            verify: false,
            bar: ProgressBar::hidden(),
        };
        let (mut rows, reader) = reader.start();
        let mut failed = Vec::new();
        while let Some(QueuedRow { position, row, .. }) = rows.next().await {
            if let Err(reason) = row {
                assert!(reason.contains("lacks its last row"), "{reason}");
                failed.push(position.number());
            }
        }
        reader.join().unwrap().read.unwrap();
        failed
    }

    #[tokio::test]
    async fn only_a_stream_fails_without_its_last_row() {
        let first = piece("stream", r#"{"id":"1-0","fields":[["a","b"]]}"#, 0, false);
        let last = piece("stream", r#"{"last_id":"1-0","max_deleted_id":"0-0","entries_added":1}"#, 1, true);
        let list = piece("list", r#""a""#, 0, false);
        assert!(failed_lines(&[&first, &last, &list]).await.is_empty());
        assert_eq!(failed_lines(&[&list, &first]).await, [2]);
        assert_eq!(failed_lines(&[&first, &list]).await, [1]);
    }
}
