//! The directory or bucket beneath a repository.
//!
//! Invariant (I-305): an object is created whole and durably, and never replaced.
//! Invariant (I-395): an object of a bucket counts as missing only if a listing lacks it. A proxy without a
//! route answers 404 to everything, and a bucket can answer 403 for an object that does not exist.

mod directory;
mod errors;
#[cfg(test)]
mod requests;

use crate::failure::{Failure, FailureKind};
use crate::patience::Patience;
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use reqwest::StatusCode;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The time limit of a request, unless `AWS_TIMEOUT` sets one.
const REQUEST_TIMEOUT: &str = "60s";
/// The bounds of a request's retries. The library's own would hide a wrong endpoint for minutes.
const RETRIES_MAX: usize = 6;
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// Most repetitions of a listing whose reply has broken off.
const CUT_RETRIES_MAX: u32 = 3;

/// The objects below a repository's URL.
#[derive(Clone, Debug)]
pub(super) struct Store {
    objects: Arc<dyn ObjectStore>,
    /// `None` for a bucket.
    pub directory: Option<PathBuf>,
    /// `None` for a directory.
    bucket: Option<Arc<Bucket>>,
    /// Whether puts go without a condition.
    is_single_writer: bool,
    patience: Option<Arc<Patience>>,
}

/// What the clones of a store know of their bucket.
struct Bucket {
    /// A client whose puts have a checksum header. Object Lock needs that, and some servers refuse it.
    checksummed: Box<dyn ObjectStore>,
    needs_checksums: AtomicBool,
    /// Whether a read has succeeded, so that a later failure is an outage and not a wrong setting.
    has_answered: AtomicBool,
    /// The credentials that no error may show.
    secrets: Vec<String>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bucket").finish_non_exhaustive()
    }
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
                Ok(Store {
                    objects,
                    directory: Some(directory),
                    bucket: None,
                    is_single_writer: false,
                    patience: None,
                })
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
        let builder = builder.with_bucket_name(bucket).with_retry(retry);
        let secrets = [AmazonS3ConfigKey::Token, AmazonS3ConfigKey::SecretAccessKey];
        let secrets: Vec<String> = secrets.iter().filter_map(|key| builder.get_config_value(key)).collect();
        let failed = |error| {
            let failure = Failure::usage(errors::describe(&error, &secrets));
            failure.and("check the AWS_* variables and the system's CA certificates")
        };
        let plain = builder.clone().build().map_err(failed)?;
        let builder = builder.with_credentials(Arc::clone(plain.credentials()));
        let checksummed = builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(failed)?;
        let bucket = Bucket {
            checksummed: Box::new(PrefixStore::new(checksummed, prefix.clone())),
            needs_checksums: AtomicBool::new(false),
            has_answered: AtomicBool::new(false),
            secrets,
        };
        Ok(Store {
            objects: Arc::new(PrefixStore::new(plain, prefix)),
            directory: None,
            bucket: Some(Arc::new(bucket)),
            is_single_writer: false,
            patience: None,
        })
    }

    /// A store that needs no conditional puts. It looks for an object before it creates it, which protects
    /// the object only if no two writers run at once.
    pub fn for_single_writer(self) -> Store {
        Store { is_single_writer: true, ..self }
    }

    /// A store that repeats each failed read or listing for this long, once the bucket has answered.
    pub fn retrying_for(self, limit: Duration) -> Store {
        Store { patience: Some(Arc::new(Patience::new("the bucket", limit))), ..self }
    }

    /// Creates an object. Returns `false`, and changes nothing, if it exists.
    pub async fn create(&self, path: &Path, content: Bytes) -> Result<bool, Failure> {
        let created = match (&self.bucket, &self.directory) {
            (Some(_), _) if self.is_single_writer && self.has(path).await? => Ok(false),
            (Some(bucket), _) => self.put(bucket, path, content).await,
            (None, root) => {
                let root = root.clone().unwrap_or_default();
                let name = path.to_string();
                let create = move || directory::create(&root, &name, &content);
                let created = tokio::task::spawn_blocking(create).await.map_err(Failure::bug)?;
                created.map_err(|error| {
                    let error = io::Error::new(error.kind(), format!("cannot create {path}: {error}"));
                    Error::Generic { store: "directory", source: Box::new(error) }
                })
            }
        };
        created.map_err(|error| self.failure(error))
    }

    async fn put(&self, bucket: &Bucket, path: &Path, content: Bytes) -> Result<bool, Error> {
        let mode = if self.is_single_writer { PutMode::Overwrite } else { PutMode::Create };
        let outcome = |result| match result {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) if !self.is_single_writer => Ok(false),
            Err(error) => Err(error),
        };
        if !bucket.needs_checksums.load(Ordering::Relaxed) {
            match self.objects.put_opts(path, content.clone().into(), mode.clone().into()).await {
                Err(error) if errors::status(&error) == Some(StatusCode::BAD_REQUEST) => {}
                result => return outcome(result),
            }
        }
        let created = outcome(bucket.checksummed.put_opts(path, content.into(), mode.into()).await);
        bucket.needs_checksums.store(created.is_ok(), Ordering::Relaxed);
        created
    }

    /// The first bytes of an object; `None` if it is missing.
    pub async fn read(&self, path: &Path, bytes: u64) -> Result<Option<Bytes>, Failure> {
        let read = || async {
            match self.objects.get_range(path, 0..bytes).await {
                Ok(content) => Ok(Some(content)),
                Err(error) => self.require_missing(path, error).await.map(|()| None),
            }
        };
        self.patiently(read).await
    }

    /// Whether an object exists.
    pub async fn has(&self, path: &Path) -> Result<bool, Failure> {
        let look = || async {
            match self.objects.head(path).await {
                Ok(_) => Ok(true),
                Err(error) => self.require_missing(path, error).await.map(|()| false),
            }
        };
        self.patiently(look).await
    }

    /// Whether an existing object has exactly this content.
    pub async fn holds(&self, path: &Path, content: &Bytes) -> Result<bool, Failure> {
        let failed = |error| self.failure(error);
        let found = self.objects.get(path).await.map_err(failed)?;
        Ok(found.meta.size == content.len() as u64 && found.bytes().await.map_err(failed)? == *content)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, path: &Path) -> Result<(), Failure> {
        self.remove_leftovers(path);
        match self.objects.delete(path).await {
            Ok(()) => Ok(()),
            Err(error) => self.require_missing(path, error).await,
        }
    }

    /// Removes the temporary files of killed writers, beside an object that exists.
    fn remove_leftovers(&self, path: &Path) {
        if let Some(root) = &self.directory {
            directory::remove_leftovers(&root.join(path.as_ref()));
        }
    }

    /// Fails with the error of a request, unless the cause is that its object does not exist.
    async fn require_missing(&self, path: &Path, error: Error) -> Result<(), Failure> {
        let is_missing = match &error {
            Error::NotFound { .. } if self.bucket.is_none() => true,
            Error::NotFound { .. } | Error::PermissionDenied { .. } if self.bucket.is_some() => {
                !self.whole_listing(|| self.is_listed(path)).await?
            }
            _ => false,
        };
        if is_missing { Ok(()) } else { Err(self.failure(error)) }
    }

    async fn is_listed(&self, path: &Path) -> Result<bool, Error> {
        let name = path.as_ref();
        let parent = Path::from(name.rsplit_once('/').map_or("", |(parent, _)| parent));
        // A name without its last character sorts shortly before it, which keeps the listing short.
        let offset = Path::from(name.get(..name.len().saturating_sub(1)).unwrap_or_default());
        let mut objects = self.objects.list_with_offset(Some(&parent), &offset);
        while let Some(object) = objects.next().await {
            if object?.location == *path {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Repeats a listing whose reply breaks off. The library retries a request only until its reply begins.
    async fn whole_listing<T, F>(&self, list: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut retries = 0;
        loop {
            match list().await {
                Err(error) if errors::is_cut(&error) && retries < CUT_RETRIES_MAX => retries += 1,
                result => return result.map_err(|error| self.failure(error)),
            }
        }
    }

    async fn patiently<T, F>(&self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (Some(bucket), Some(patience)) = (&self.bucket, &self.patience) else { return request().await };
        let may_pass = |failure: &Failure| {
            failure.kind == FailureKind::Unreachable && bucket.has_answered.load(Ordering::Relaxed)
        };
        let reply = patience.retry(may_pass, request).await?;
        bucket.has_answered.store(true, Ordering::Relaxed);
        Ok(reply)
    }

    /// The parsed names of the directories directly below `path`. Other names are ignored.
    pub async fn directories<T: Send + 'static>(
        &self,
        path: &Path,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, Failure> {
        if let Some(root) = &self.directory {
            let entries = directory::list(root.join(format!("{path}")), parse).await?;
            let directories = entries.into_iter().filter(|(_, metadata)| metadata.is_dir());
            return Ok(directories.map(|(name, _)| name).collect());
        }
        let list = || self.whole_listing(|| self.objects.list_with_delimiter(Some(path)));
        let listed = self.patiently(list).await?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).filter_map(parse).collect())
    }

    /// The sizes of the objects directly below `path`, by their parsed names. Other names are ignored.
    pub async fn sizes(
        &self,
        path: &Path,
        parse: fn(&str) -> Option<u64>,
    ) -> Result<BTreeMap<u64, u64>, Failure> {
        if let Some(root) = &self.directory {
            let entries = directory::list(root.join(format!("{path}")), parse).await?;
            let files = entries.into_iter().filter(|(_, metadata)| metadata.is_file());
            return Ok(files.map(|(number, metadata)| (number, metadata.len())).collect());
        }
        self.patiently(|| self.whole_listing(|| self.list_sizes(path, parse))).await
    }

    async fn list_sizes(
        &self,
        path: &Path,
        parse: fn(&str) -> Option<u64>,
    ) -> Result<BTreeMap<u64, u64>, Error> {
        let mut sizes = BTreeMap::new();
        let mut objects = self.objects.list(Some(path));
        while let Some(object) = objects.next().await {
            let object = object?;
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
    fn failure(&self, error: Error) -> Failure {
        let (kind, advice) = match error {
            _ if is_disk_full(&error) => (FailureKind::Unavailable, "free space on the directory's disk"),
            Error::InvalidPath { .. } => {
                (FailureKind::Usage, "it is no segment, so move it out of the repository")
            }
            _ if self.directory.is_some() => (FailureKind::Usage, "check the directory's permissions"),
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                (FailureKind::NotAllowed, "check the credentials and the bucket's policy")
            }
            _ if errors::status(&error) == Some(StatusCode::NOT_IMPLEMENTED) && !self.is_single_writer => (
                FailureKind::Unreachable,
                "if the server has no conditional puts and no two writers can ever run at once, pass \
                 --single-writer",
            ),
            _ => (
                FailureKind::Unreachable,
                "check that the bucket exists, AWS_ENDPOINT_URL, AWS_REGION and the credentials",
            ),
        };
        let secrets = self.bucket.as_ref().map_or(&[][..], |bucket| &bucket.secrets);
        Failure::new(kind, errors::describe(&error, secrets)).and(advice)
    }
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
