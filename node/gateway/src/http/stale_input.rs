//! Refuses the requests that have waited through a [stall](crate::stalls).
//!
//! Invariant: a request is refused only before its handler starts, or while that reads its body. It has then
//! had no effect.

use super::problem::Problem;
use crate::stalls::InputWatch;
use axum::BoxError;
use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use send_wrapper::SendWrapper;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The error of a body that has waited.
#[derive(Debug, thiserror::Error)]
#[error("the body waited while the node did not run")]
pub(super) struct StaleBody;

struct Guarded {
    body: Incoming,
    input: SendWrapper<InputWatch>,
}

/// Checks a request whose head has been read. An earlier request may have kept it in a buffer.
pub(super) fn check(input: &InputWatch) -> Result<(), Problem> {
    if input.has_waited() { Err(refusal()) } else { Ok(()) }
}

pub(super) fn refusal() -> Problem {
    Problem::unavailable(
        "the request waited while this node did not run; nothing was changed; send it again if it is still wanted",
    )
}

/// Makes a body fail with [`StaleBody`] if any of it has waited.
pub(super) fn guard(body: Incoming, input: &InputWatch) -> Body {
    if body.is_end_stream() {
        return Body::empty();
    }
    Body::new(Guarded { body, input: SendWrapper::new(input.clone()) })
}

/// Ends the connection with this response, if no later request on it may run.
pub(super) fn close_if_stale(input: &InputWatch, response: &mut Response) {
    if input.is_stale() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

impl HttpBody for Guarded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if self.input.has_waited() {
            return Poll::Ready(Some(Err(StaleBody.into())));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
