//! A started feed: looks up its keyspace, and performs the steps of its [`FeedDriver`].

use super::batch::FeedBatch;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::HandleCore;
use crate::operations::delivery::{Delivery, Subject};
use crate::operations::trace::TraceSpan;
use crate::scan::{denied, fetch_record};
use anser_model::{KeyspaceName, Level, PartitionId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::feed::{
    BadCursor, FeedCall, FeedDriver, FeedError, FeedOptions, FeedPart, FeedSource, FeedStart, FeedStep,
};
use anser_proto::drivers::range::InvalidPage;
use anser_proto::feed::read::FeedReply;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep};

/// A node may not know a new feed yet, so it is asked this often before its refusal is believed.
const NO_FEED_ATTEMPTS_MAX: usize = 10;
const NO_FEED_PAUSE: Duration = Duration::from_millis(200);

/// The options of a feed, before they are validated.
#[derive(Clone)]
pub(super) struct FeedSettings {
    pub target: Arc<HandleCore>,
    pub start: FeedStart,
    pub options: FeedOptions,
    pub part: (u32, u32),
    pub level: Option<Level>,
    pub timeout: Duration,
}

/// The ID of a request, and its result.
type Completed = (u64, Result<FeedReply>);

/// Dropping it cancels its requests.
struct FeedReader {
    sender: FeedSender,
    driver: FeedDriver<Error>,
    calls: JoinSet<Completed>,
    is_linearizable: bool,
    started: Instant,
    /// The nodes' Unix time at that instant.
    wall_start: Duration,
}

#[derive(Clone)]
struct FeedSender {
    client: Client,
    keyspace: KeyspaceName,
    level: Level,
    timeout: Duration,
}

/// The batches and errors of a feed, up to the first error that is not retryable.
pub(super) fn batches(settings: FeedSettings) -> BoxStream<'static, Result<FeedBatch>> {
    let read = |state: Option<(FeedSettings, Option<FeedReader>)>| async move {
        let (settings, mut reader) = state?;
        let batch = open_and_read(&settings, &mut reader).await;
        let continues = batch.as_ref().err().is_none_or(Error::is_retryable);
        Some((batch, continues.then_some((settings, reader))))
    };
    stream::unfold(Some((settings, None)), read).fuse().boxed()
}

async fn open_and_read(settings: &FeedSettings, reader: &mut Option<FeedReader>) -> Result<FeedBatch> {
    match reader {
        Some(reader) => reader.next_batch().await,
        None => reader.insert(FeedReader::open(settings).await?).next_batch().await,
    }
}

impl FeedReader {
    async fn open(settings: &FeedSettings) -> Result<FeedReader> {
        let (index, count) = settings.part;
        let part = FeedPart::new(index, count).ok_or_else(|| {
            let message = format!("there is no part {index} of {count}; the index must be below the count");
            Error::new(ErrorKind::InvalidInput, message)
        })?;
        let client = settings.target.client.clone();
        let keyspace = settings.target.name()?.clone();
        let mut record = fetch_record(&client, &keyspace, settings.timeout).await?;
        if record.keyspace(&keyspace).and_then(|found| record.feed_retention_ms(found.id)).is_none() {
            // That node may not know the latest change yet.
            record = client.newest_ring().await?.record;
        }
        let found = record.keyspace(&keyspace).ok_or_else(|| denied(Failure::UnknownKeyspace, &keyspace))?;
        // A feed in the record also proves that every node can decode its requests.
        if record.feed_retention_ms(found.id).is_none() {
            return Err(no_feed(&keyspace));
        }
        let is_linearizable = record.is_linearizable(found.id);
        let mut options = FeedOptions { part, ..settings.options };
        options
            .set_level(settings.level, is_linearizable)
            .map_err(|why| Error::new(ErrorKind::InvalidInput, why))?;
        let level = if options.is_local { Level::LocalQuorum } else { Level::Quorum };
        let source =
            FeedSource { cluster: record.cluster, keyspace: keyspace.clone(), keyspace_id: found.id };
        let wall_start = Duration::from_millis(client.shared.clock.now_ms());
        Ok(FeedReader {
            sender: FeedSender { client, keyspace, level, timeout: settings.timeout },
            driver: FeedDriver::new(source, settings.start.clone(), options)?,
            calls: JoinSet::new(),
            is_linearizable,
            started: Instant::now(),
            wall_start,
        })
    }

    async fn next_batch(&mut self) -> Result<FeedBatch> {
        // On a single thread, this lets the requests advance although pages are buffered.
        tokio::task::yield_now().await;
        while let Some(joined) = self.calls.try_join_next() {
            self.on_joined(joined)?;
        }
        loop {
            match self.driver.next(self.wall_start + self.started.elapsed()) {
                FeedStep::Send(call) => {
                    let sender = self.sender.clone();
                    self.calls.spawn(async move { (call.id, sender.send(&call).await) });
                }
                FeedStep::Wait => {
                    let stuck = || Error::new(ErrorKind::Internal, "the feed has no request to wait for");
                    let joined = self.calls.join_next().await.ok_or_else(stuck)?;
                    self.on_joined(joined)?;
                }
                FeedStep::Pause(pause) => sleep(pause).await,
                FeedStep::Batch(batch) => return Ok(FeedBatch::new(batch, self.is_linearizable)),
                FeedStep::Failed(error) => {
                    self.calls = JoinSet::new();
                    return Err(match error {
                        FeedError::Request(error) => error,
                        FeedError::NoFeed => no_feed(&self.sender.keyspace),
                        FeedError::InvalidReply => Error::new(ErrorKind::Internal, InvalidPage),
                    });
                }
            }
        }
    }

    fn on_joined(&mut self, joined: Result<Completed, JoinError>) -> Result<()> {
        let (id, reply) =
            joined.map_err(|error| Error::new(ErrorKind::Internal, format!("the feed stopped: {error}")))?;
        self.driver.on_reply(id, reply);
        Ok(())
    }
}

impl FeedSender {
    async fn send(&self, call: &FeedCall) -> Result<FeedReply> {
        for attempt in 0..NO_FEED_ATTEMPTS_MAX {
            let span = TraceSpan::new("feed", &self.keyspace);
            let outcome = span.instrument(self.execute(call, attempt)).await;
            span.finish_read(outcome.is_ok());
            let Outcome::Feed(reply) = outcome? else {
                return Err(Error::new(ErrorKind::Internal, InvalidPage));
            };
            if *reply != FeedReply::NoFeed {
                return Ok(*reply);
            }
            sleep(NO_FEED_PAUSE).await;
        }
        Ok(FeedReply::NoFeed)
    }

    /// Sends a request with the retries of a page. Each `attempt` begins at another node.
    async fn execute(&self, call: &FeedCall, attempt: usize) -> Result<Outcome> {
        let subject = Subject::Page {
            keyspace: &self.keyspace,
            // Any partition leads a poll to a node of the serving site.
            partition: call.partition.unwrap_or(PartitionId(0)),
            level: Some(self.level),
            segment: call.segment + attempt,
            is_prefetch: call.is_prefetch,
        };
        let shared = &self.client.shared;
        let delivery = Delivery { subject, bytes: 0, timeout: self.timeout };
        let outcome =
            shared.execute(delivery, |_, _, _| ClientRequest::Feed(Box::new(call.request.clone()))).await;
        outcome.map_err(|last| {
            let mut error = Error::of_read(last, &self.keyspace);
            if let Some(shortfall) = error.shortfall() {
                error = error.reworded(call.request.explain_shortfall(shortfall.available, shortfall.needed));
            }
            shared.explain_site(subject, error)
        })
    }
}

impl From<BadCursor> for Error {
    fn from(why: BadCursor) -> Error {
        Error::new(ErrorKind::BadCursor, why)
    }
}

fn no_feed(keyspace: &KeyspaceName) -> Error {
    let remedy = format!("turn it on with `anser keyspace alter {keyspace} --feed 24h`");
    Error::new(ErrorKind::NoFeed, format!("keyspace {keyspace} has no change feed; {remedy}"))
}
