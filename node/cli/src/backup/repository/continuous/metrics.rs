//! The writer's Prometheus metrics, on a port or in a file.
//!
//! Invariant (I-309): they name only stored points. They are times and not ages, so that the file of a dead
//! writer still raises the alert. The same holds for the writer's output. Checked by `continuous/tests.rs`.

use super::RepositoryCommand;
use super::appender::Appender;
use crate::backup::repository::SegmentKind;
use crate::failure::Failure;
use crate::files;
use std::path::PathBuf;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

const POINT_TIME: &str = "anser_backup_point_timestamp_seconds";
const OMITTED: &str = "anser_backup_keyspaces_omitted";
const COPY_TIME: &str = "anser_backup_copy_timestamp_seconds";
const RETENTION_FAILING: &str = "anser_backup_retention_failing";

/// The state of a writer besides its generation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriterHealth {
    /// The number of selected keyspaces that are not backed up.
    pub omitted: usize,
    /// `None` without `--keep-for`.
    pub is_retention_failing: Option<bool>,
}

/// The destinations of the metrics.
pub(super) struct BackupMetrics {
    file: Option<PathBuf>,
    page: watch::Sender<String>,
    /// The task that serves the page. It ends when this is dropped.
    _server: JoinSet<()>,
}

impl BackupMetrics {
    pub async fn start(command: &RepositoryCommand<'_>) -> Result<BackupMetrics, Failure> {
        let (page, latest) = watch::channel(String::new());
        let mut server = JoinSet::new();
        if let Some(address) = command.args.metrics_listen {
            let listener = TcpListener::bind(address).await.map_err(|error| {
                Failure::usage(format!("cannot listen on {address}: {error}; change --metrics-listen"))
            })?;
            server.spawn(anser_node::http::serve_metrics_page(listener, latest));
        }
        Ok(BackupMetrics { file: command.args.metrics_file.clone(), page, _server: server })
    }

    /// Replaces the page, if it has changed.
    pub fn publish(&self, page: &str) -> Result<(), Failure> {
        if self.page.send_replace(page.to_owned()) != page
            && let Some(file) = &self.file
        {
            files::replace(file, page.as_bytes())?;
        }
        Ok(())
    }
}

/// The metrics of a generation, in Prometheus' text format.
pub(super) fn render(url: &str, appender: &Appender, health: WriterHealth) -> String {
    let omitted = health.omitted;
    let url = url.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels = format!("repository=\"{url}\",part=\"{}\"", appender.stored.part);
    let series = |kind: SegmentKind| {
        let mut time_ms = appender.stored.progress.covered_ms(kind).unwrap_or(0);
        if kind == SegmentKind::Exact && lacks_exact_point(appender) {
            time_ms = 0;
        }
        format!("{POINT_TIME}{{{labels},kind=\"{}\"}} {}\n", kind.name(), time_ms as f64 / 1000.0)
    };
    let round = series(SegmentKind::Round);
    let exact =
        if appender.exact_keyspaces().is_empty() { String::new() } else { series(SegmentKind::Exact) };
    let mut page = format!(
        "# HELP {POINT_TIME} When the newest stored restore point ended; 0 before the first.\n\
         # TYPE {POINT_TIME} gauge\n\
         {round}{exact}\
         # HELP {OMITTED} Selected keyspaces that are not backed up, as the writer's log explains.\n\
         # TYPE {OMITTED} gauge\n\
         {OMITTED}{{{labels}}} {omitted}\n"
    );
    let mut add_gauge = |name: &str, help: &str, value: f64| {
        page.push_str(&format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name}{{{labels}}} {value}\n"));
    };
    let copies = appender.stored.progress.keyspaces.iter().filter(|known| known.is_copied);
    if let Some(time_ms) = copies.map(|known| known.saved_ms().unwrap_or(0)).min() {
        let help =
            "When the oldest copy of a keyspace without a feed ended; 0 while the generation lacks one.";
        add_gauge(COPY_TIME, help, time_ms as f64 / 1000.0);
    }
    if let Some(is_failing) = health.is_retention_failing {
        let help = "Whether the last attempt of --keep-for has failed.";
        add_gauge(RETENTION_FAILING, help, f64::from(u8::from(is_failing)));
    }
    page
}

/// Whether a keyspace has a stored round but no exact point, although it can have one.
fn lacks_exact_point(appender: &Appender) -> bool {
    let stored = &appender.stored.progress.keyspaces;
    let indexes = appender.exact_keyspaces();
    let mut selected = indexes.iter().filter_map(|index| appender.progress.keyspaces.get(*index));
    selected
        .any(|known| stored.iter().any(|it| it.id == known.id && it.round.is_some() && it.exact.is_none()))
}
