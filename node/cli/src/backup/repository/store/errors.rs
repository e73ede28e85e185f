//! Describes the errors of a store's requests.
//!
//! Invariant: a description has no credential and no control character. Of a server's reply it has only the
//! code and the message, since the rest can quote the request with its session token.

use object_store::client::HttpError;
use object_store::{Error, RetryError};
use reqwest::StatusCode;

/// Most characters of a server's code or message.
const ELEMENT_CHARS_MAX: usize = 300;
/// A shorter secret is not hidden, since it would also match ordinary words.
const SECRET_BYTES_MIN: usize = 8;
/// The header with the session token. That of a role is unknown here, so a message ends before this name.
const TOKEN_HEADER: &str = "x-amz-security-token";

/// The status of the server's reply, if there was one.
pub(super) fn status(error: &Error) -> Option<StatusCode> {
    failed_request(error)?.status()
}

/// Whether the body of a successful reply has broken off.
pub(super) fn is_cut(error: &Error) -> bool {
    failed_request(error).is_none() && anyhow::Chain::new(error).any(<dyn std::error::Error>::is::<HttpError>)
}

fn failed_request(error: &Error) -> Option<&RetryError> {
    anyhow::Chain::new(error).find_map(|cause| cause.downcast_ref::<RetryError>())
}

/// An error with its root cause, such as a refused connection, which the library's text omits.
pub(super) fn describe(error: &Error, secrets: &[String]) -> String {
    let mut text = error.to_string();
    let cause = anyhow::Chain::new(error).last().map(ToString::to_string).unwrap_or_default();
    if !text.contains(&cause) {
        text = format!("{text}: {cause}");
    }
    if let Some(body) = failed_request(error).and_then(RetryError::body)
        && let Some(start) = text.strip_suffix(body).or_else(|| Some(text.split_once(body)?.0))
    {
        text = format!("{start}{}", summarize(&hide(body, secrets)));
    }
    let printable = |char: char| if char.is_control() { ' ' } else { char };
    hide(&text, secrets).chars().map(printable).collect()
}

fn hide(text: &str, secrets: &[String]) -> String {
    let secrets = secrets.iter().filter(|secret| secret.len() >= SECRET_BYTES_MIN);
    secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"))
}

/// The code and the message of an S3 error.
fn summarize(body: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        let (content, _) = rest.split_once('<')?;
        let end = content.to_ascii_lowercase().find(TOKEN_HEADER).unwrap_or(content.len());
        Some(content.get(..end)?.chars().take(ELEMENT_CHARS_MAX).collect::<String>())
    };
    let elements: Vec<String> = ["Code", "Message"].into_iter().filter_map(element).collect();
    if elements.is_empty() { "the reply has no S3 error code".to_owned() } else { elements.join(": ") }
}
