//! The directory or bucket beneath a repository.
//!
//! Invariant (I-305): an object is created whole and durably, and never replaced.

use crate::failure::{Failure, FailureKind};
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, Error, ObjectStore, PutMode, RetryConfig};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The time limit of a request, unless `AWS_TIMEOUT` sets one.
const REQUEST_TIMEOUT: &str = "60s";
/// The bounds of a request's retries. The library's own would hide a wrong endpoint for minutes.
const RETRIES_MAX: usize = 6;
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// Most temporary files that are removed beside a new file.
const LEFTOVERS_MAX: usize = 1000;

/// The objects below a repository's URL.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub objects: Arc<dyn ObjectStore>,
    /// `None` for a bucket.
    pub directory: Option<PathBuf>,
}

impl Store {
    /// Opens `s3://BUCKET/PREFIX` or an existing directory. It sends no request.
    pub fn open(url: &str) -> Result<Store, Failure> {
        match url.split_once("://") {
            Some(("s3", location)) => Store::bucket(location, AmazonS3Builder::from_env()),
            Some(_) => Err(Failure::usage("a repository is s3://BUCKET/PREFIX or the path of a directory")),
            None if !is_directory_path(url) => Err(Failure::usage(
                "a repository is s3://BUCKET/PREFIX or the path of a directory; put ./ before this name if \
                 you mean a directory below the current one",
            )),
            None => {
                fs::read_dir(url)
                    .map_err(|error| Failure::usage(format!("cannot open the directory: {error}")))?;
                // Listings and requests must agree, even if a symbolic link in the path changes.
                let directory = fs::canonicalize(url).map_err(Failure::usage)?;
                let files = LocalFileSystem::new_with_prefix(&directory).map_err(Failure::usage)?;
                let objects = Arc::new(files.with_fsync(true).with_automatic_cleanup(true));
                Ok(Store { objects, directory: Some(directory) })
            }
        }
    }

    /// Creates the directory that `url` names, if it names one, with access only for its owner.
    pub fn create_directory(url: &str) -> Result<(), Failure> {
        let path = std::path::Path::new(url);
        if !is_directory_path(url) || path.exists() {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let synced = created.and_then(|()| File::open(crate::files::directory_of(path))?.sync_all());
        synced.map_err(|error| Failure::usage(format!("cannot create the directory: {error}")))
    }

    /// Opens `BUCKET/PREFIX` with the credentials and the endpoint of `builder`.
    pub fn bucket(location: &str, mut builder: AmazonS3Builder) -> Result<Store, Failure> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.is_empty()
            || !bucket.chars().all(|char| char.is_ascii_alphanumeric() || "-._".contains(char))
        {
            return Err(Failure::usage("the bucket's name is invalid; expected s3://BUCKET/PREFIX"));
        }
        let prefix = Path::parse(prefix).map_err(Failure::usage)?;
        // The library panics at a value that does not fit an HTTP header, as a secret with a line break.
        for key in [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::Token, AmazonS3ConfigKey::Region] {
            if builder.get_config_value(&key).is_some_and(|value| !is_one_word(&value)) {
                let name = key.as_ref().to_ascii_uppercase();
                return Err(Failure::usage(format!(
                    "{name} has a space, a line break or a non-ASCII character"
                )));
            }
        }
        let endpoints = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        if let Some(endpoint) = endpoints.iter().find_map(|key| builder.get_config_value(key)) {
            let is_http = endpoint.starts_with("http://");
            let has_scheme = is_http || endpoint.starts_with("https://");
            if !has_scheme || !is_one_word(&endpoint) || reqwest::Url::parse(&endpoint).is_err() {
                return Err(Failure::usage("AWS_ENDPOINT_URL must be a URL such as https://s3.example.com"));
            }
            builder = builder.with_allow_http(is_http);
        }
        if std::env::var_os("AWS_TIMEOUT").is_none() {
            builder =
                builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
        }
        // The HTTP client takes the process's provider. This fails only if there already is one.
        let _installed = rustls::crypto::ring::default_provider().install_default();
        let retry =
            RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME_MAX, ..Default::default() };
        let built = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| {
            Failure::usage(describe(error)).and("check the AWS_* variables and the system's CA certificates")
        })?;
        Ok(Store { objects: Arc::new(PrefixStore::new(built, prefix)), directory: None })
    }

    /// Creates an object. Returns `false`, and changes nothing, if it exists.
    pub async fn create(&self, path: &Path, content: Bytes) -> Result<bool, Failure> {
        match self.objects.put_opts(path, content.into(), PutMode::Create.into()).await {
            Ok(_) => {
                self.remove_leftovers(path);
                Ok(true)
            }
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Removes the temporary files of killed writers, which the library neither lists nor deletes. That is
    /// safe only once the object exists, since no running writer can then publish its file.
    pub fn remove_leftovers(&self, path: &Path) {
        let Some(directory) = &self.directory else { return };
        for attempt in 1..=LEFTOVERS_MAX {
            if fs::remove_file(directory.join(format!("{path}#{attempt}"))).is_err() {
                break;
            }
        }
    }

    /// The parsed names of the directories directly below `path`. Other names are ignored.
    pub async fn directories<T: Send + 'static>(
        &self,
        path: &Path,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, Failure> {
        if let Some(directory) = &self.directory {
            let entries = list_directory(directory.join(format!("{path}")), parse).await?;
            let directories = entries.into_iter().filter(|(_, metadata)| metadata.is_dir());
            return Ok(directories.map(|(name, _)| name).collect());
        }
        let listed =
            self.objects.list_with_delimiter(Some(path)).await.map_err(|error| self.failure(error))?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).filter_map(parse).collect())
    }

    /// The sizes of the objects directly below `path`, by their parsed names. Other names are ignored.
    pub async fn sizes(
        &self,
        path: &Path,
        parse: fn(&str) -> Option<u64>,
    ) -> Result<BTreeMap<u64, u64>, Failure> {
        if let Some(directory) = &self.directory {
            let entries = list_directory(directory.join(format!("{path}")), parse).await?;
            let files = entries.into_iter().filter(|(_, metadata)| metadata.is_file());
            return Ok(files.map(|(number, metadata)| (number, metadata.len())).collect());
        }
        let mut sizes = BTreeMap::new();
        let mut objects = self.objects.list(Some(path));
        while let Some(object) = objects.next().await {
            let object = object.map_err(|error| self.failure(error))?;
            if let Some(name) = object.location.filename()
                && let Some(number) = parse(name)
                && object.location == path.clone().join(name)
            {
                sizes.insert(number, object.size);
            }
        }
        Ok(sizes)
    }

    /// The failure for an error of a request.
    pub fn failure(&self, error: Error) -> Failure {
        let (kind, advice) = match error {
            _ if is_disk_full(&error) => (FailureKind::Unavailable, "free space on the directory's disk"),
            Error::InvalidPath { .. } => {
                (FailureKind::Usage, "it is no segment, so move it out of the repository")
            }
            _ if self.directory.is_some() => (FailureKind::Usage, "check the directory's permissions"),
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                (FailureKind::NotAllowed, "check the credentials and the bucket's policy")
            }
            _ => (
                FailureKind::Unreachable,
                "check that the bucket exists, AWS_ENDPOINT_URL, AWS_REGION and the credentials",
            ),
        };
        Failure::new(kind, describe(error)).and(advice)
    }
}

/// The entries of a directory whose names can be parsed. A missing directory is empty, as in a bucket.
///
/// The library's listing fails at any name with a control character or invalid UTF-8.
async fn list_directory<T: Send + 'static>(
    directory: PathBuf,
    parse: fn(&str) -> Option<T>,
) -> Result<Vec<(T, Metadata)>, Failure> {
    let list = move || match read_entries(&directory, parse) {
        Ok(entries) => Ok(entries),
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        Err(error) => Err(Failure::usage(format!(
            "cannot list {}: {error}; check the directory's permissions",
            directory.display()
        ))),
    };
    tokio::task::spawn_blocking(list).await.map_err(Failure::bug)?
}

fn read_entries<T>(
    directory: &std::path::Path,
    parse: fn(&str) -> Option<T>,
) -> io::Result<Vec<(T, Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().and_then(parse) else { continue };
        match fs::metadata(entry.path()) {
            Ok(metadata) => entries.push((name, metadata)),
            // A writer has just deleted it, or it is a dangling link.
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// `s3:bucket`, `host:/path`, `~/path` and `-` name other places in other tools. As paths, they would leave
/// the backup in the working directory.
fn is_directory_path(url: &str) -> bool {
    let first = url.split_once('/').map_or(url, |(first, _)| first);
    !(url.contains("://") || first.contains(':') || first.starts_with('~') || url == "-")
}

fn is_disk_full(error: &Error) -> bool {
    let mut causes = anyhow::Chain::new(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

fn is_one_word(text: &str) -> bool {
    text.chars().all(|char| char.is_ascii_graphic())
}

/// An error with its root cause, such as a refused connection, which the library's text omits.
fn describe(error: Error) -> String {
    let text = error.to_string();
    let cause = anyhow::Error::new(error).root_cause().to_string();
    if text.contains(&cause) { text } else { format!("{text}: {cause}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_disk_is_a_temporary_failure_of_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_str().unwrap()).unwrap();
        let kind_of = |cause: io::ErrorKind| {
            store
                .failure(Error::Generic { store: "directory", source: Box::new(io::Error::from(cause)) })
                .kind
        };
        assert_eq!(kind_of(io::ErrorKind::StorageFull), FailureKind::Unavailable);
        assert_eq!(kind_of(io::ErrorKind::PermissionDenied), FailureKind::Usage);
    }

    #[test]
    fn location_in_the_syntax_of_another_tool_is_no_directory() {
        for url in ["s3:vault/shop", "s3:/vault", "gs://vault", "ada@vault:/backups", "~/backups", "-"] {
            assert!(!is_directory_path(url), "{url}");
            assert!(Store::open(url).unwrap_err().line.contains("s3://BUCKET/PREFIX"), "{url}");
        }
        for url in ["backups", "./s3:vault", "/backups/09:30"] {
            assert!(is_directory_path(url), "{url}");
        }
    }
}
