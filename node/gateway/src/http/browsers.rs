//! The defence against web pages, whose requests a browser sends from inside the firewall, with its user's
//! passwords.
//!
//! Invariants: a page of another origin can neither read nor write, and a stored value never runs as a page.
//! Deliberately absent: CORS, and any write with `GET`. A batch is a `POST`, which needs no preflight, so it
//! also refuses the media type of a form that could hold JSON.

use super::hosts::{AllowedHosts, HOST_REFUSAL};
use super::problem::Problem;
use crate::cause::Cause;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

static FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The headers of every response.
static PROTECTIONS: [(HeaderName, HeaderValue); 4] = [
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox")),
    (HeaderName::from_static("cross-origin-resource-policy"), HeaderValue::from_static("same-origin")),
    (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
];

/// Refuses a request for a foreign host name, or from a page of another origin.
pub(super) fn check(hosts: &AllowedHosts, request: &Request) -> Result<(), Problem> {
    if !hosts.allows_request(request) {
        return Err(Problem::new(Cause::ForeignOrigin, HOST_REFUSAL.trim_end()));
    }
    if is_cross_origin(request.headers()) {
        let detail = "web pages of other origins cannot use this API; call it from your server";
        return Err(Problem::new(Cause::ForeignOrigin, detail));
    }
    Ok(())
}

/// Forbids a browser to run, embed or cache a response.
pub(super) fn protect(headers: &mut HeaderMap) {
    for (name, value) in &PROTECTIONS {
        headers.insert(name, value.clone());
    }
}

/// Pages cannot set either header. `Sec-Fetch-Site` also holds behind a proxy that rewrites `Host`.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get(&FETCH_SITE) {
        return site != "same-origin" && site != "none";
    }
    headers.get(header::ORIGIN).is_some_and(|origin| {
        let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        authority.zip(headers.get(header::HOST)).is_none_or(|((_, authority), host)| host != authority)
    })
}
