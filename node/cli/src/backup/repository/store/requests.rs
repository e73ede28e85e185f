//! Tests of a store against servers on loopback that have the traits of real providers.
//!
//! I-395: an object of a bucket counts as missing only if a successful listing lacks it.

use super::*;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TOKEN: &str = "the-session-token-of-the-test";
/// The content of every put.
const CONTENT: Bytes = Bytes::from_static(b"content");
const EMPTY: &str = "<ListBucketResult></ListBucketResult>";
/// A body that ends before its announced length.
const CUT: &str = "<ListBucketResult>";
const LISTED: &str = "<ListBucketResult><Contents><Key>shop/10/20</Key><Size>7</Size>\
                      <LastModified>2027-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";

fn path() -> Path {
    Path::from("10/20")
}

/// A store whose server gives each request, in lower case, the status and the body that `answer` returns.
async fn served(answer: impl Fn(&str) -> (u16, String) + Send + 'static) -> Store {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request: Vec<u8> = Vec::new();
            while !request.ends_with(if request.starts_with(b"PUT") {
                b"\r\n\r\ncontent"
            } else {
                b"\r\n\r\n"
            }) {
                request.push(socket.read_u8().await.unwrap());
            }
            let (status, body) = answer(&String::from_utf8_lossy(&request).to_lowercase());
            let length = if body == CUT { LISTED.len() } else { body.len() };
            let reply = format!(
                "HTTP/1.1 {status} Status\r\netag: \"1\"\r\nlast-modified: Fri, 01 Jan 2027 00:00:00 GMT\r\n\
                 content-length: {length}\r\nconnection: close\r\n\r\n{body}"
            );
            socket.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    let builder = AmazonS3Builder::new()
        .with_access_key_id("test")
        .with_secret_access_key("test")
        .with_token(TOKEN)
        .with_endpoint(&endpoint)
        // Replaces any proxy of the environment.
        .with_proxy_url(&endpoint)
        .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates), "true");
    Store::bucket("backups/shop", builder).unwrap()
}

fn is_listing(request: &str) -> bool {
    request.contains("list-type=2")
}

#[tokio::test]
async fn object_is_missing_only_if_a_listing_lacks_it() {
    for (status, listing, expected) in [
        (404, (200, EMPTY), Ok(())),
        (403, (200, EMPTY), Ok(())),
        (404, (404, ""), Err(FailureKind::Unreachable)),
        (404, (200, LISTED), Err(FailureKind::Unreachable)),
        (403, (200, LISTED), Err(FailureKind::NotAllowed)),
        (400, (200, EMPTY), Err(FailureKind::Unreachable)),
    ] {
        let answer = move |request: &str| match is_listing(request) {
            true => (listing.0, listing.1.to_owned()),
            false => (status, String::new()),
        };
        let store = served(answer).await;
        let kind = |failure: Failure| failure.kind;
        assert_eq!(store.has(&path()).await.map_err(kind), expected.map(|()| false), "{status} {listing:?}");
        assert_eq!(store.read(&path(), 7).await.map_err(kind), expected.map(|()| None));
        assert_eq!(store.delete(&path()).await.map_err(kind), expected);
    }
}

#[tokio::test]
async fn checksum_is_sent_once_the_bucket_has_refused_a_put_without_it() {
    for (is_locked, expected) in [(false, &[false, false][..]), (true, &[false, true, true])] {
        let puts = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&puts);
        let answer = move |request: &str| {
            let has_checksum = request.contains("\nx-amz-checksum-");
            seen.lock().unwrap().push(has_checksum);
            (if has_checksum == is_locked { 200 } else { 400 }, String::new())
        };
        let store = served(answer).await;
        for _ in 0..2 {
            assert!(store.create(&path(), CONTENT).await.unwrap());
        }
        assert_eq!(*puts.lock().unwrap(), expected);
    }
}

#[tokio::test]
async fn single_writer_needs_no_conditional_put_and_replaces_nothing() {
    let exists = AtomicBool::new(false);
    let answer = move |request: &str| match request {
        _ if request.contains("\nif-none-match") => (501, String::new()),
        _ if request.starts_with("put") => {
            (if exists.swap(true, Ordering::Relaxed) { 400 } else { 200 }, String::new())
        }
        _ if is_listing(request) => (200, EMPTY.to_owned()),
        _ => (if exists.load(Ordering::Relaxed) { 200 } else { 404 }, String::new()),
    };
    let store = served(answer).await;
    assert!(store.create(&path(), CONTENT).await.unwrap_err().line.contains("--single-writer"));
    let store = store.for_single_writer();
    assert!(store.create(&path(), CONTENT).await.unwrap());
    assert!(!store.create(&path(), CONTENT).await.unwrap());
}

#[tokio::test]
async fn error_shows_no_token_and_no_control_character() {
    for body in [
        format!(
            "<Error><Code>Differs</Code><Message>\x1b[2J{TOKEN}</Message><Request>of-a-role</Request></Error>"
        ),
        "<Error><Code>Differs</Code><Message>X-Amz-Security-Token:of-a-role</Message></Error>".to_owned(),
        "<html>of-a-role</html>".to_owned(),
    ] {
        let has_code = body.contains("Differs");
        let store = served(move |_| (403, body.clone())).await;
        let put = store.create(&path(), CONTENT).await.unwrap_err();
        let listing = store.sizes(&path(), |_| None).await.unwrap_err();
        for Failure { line, .. } in [put, listing] {
            assert!(!line.contains(TOKEN) && !line.contains("of-a-role") && !line.contains('\x1b'), "{line}");
            assert!(line.contains("403") && line.contains("Differs") == has_code, "{line}");
        }
    }
}

#[tokio::test]
async fn outage_is_outlasted_only_after_the_first_answer() {
    let requests = AtomicUsize::new(0);
    let answer = move |_: &str| match requests.fetch_add(1, Ordering::Relaxed) {
        0 | 2 | 3 => (404, String::new()),
        _ => (200, LISTED.to_owned()),
    };
    let store = served(answer).await.retrying_for(Duration::from_secs(600));
    let parent = Path::from("10");
    assert!(store.sizes(&parent, |name| name.parse().ok()).await.is_err());
    for _ in 0..2 {
        assert_eq!(store.sizes(&parent, |name| name.parse().ok()).await.unwrap(), BTreeMap::from([(20, 7)]));
    }
}

#[tokio::test]
async fn listing_that_breaks_off_is_repeated_a_few_times() {
    let requests = AtomicUsize::new(0);
    let answer = move |_: &str| match requests.fetch_add(1, Ordering::Relaxed) {
        1 | 3 => (200, LISTED.to_owned()),
        _ => (200, CUT.to_owned()),
    };
    let store = served(answer).await;
    let parent = Path::from("10");
    store.directories(&parent, |_| Some(())).await.unwrap();
    assert_eq!(store.sizes(&parent, |name| name.parse().ok()).await.unwrap(), BTreeMap::from([(20, 7)]));
    assert_eq!(store.sizes(&parent, |_| None).await.unwrap_err().kind, FailureKind::Unreachable);
}
