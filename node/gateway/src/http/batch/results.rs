//! The results of a batch, and their memory. The comments of the documents appear in the OpenAPI description.
//!
//! Invariant: the result of a write is never refused, since its memory is charged before any operation
//! starts. The result of a get is charged before it is built, and is replaced by an error if it does not fit.

use crate::cause::Cause;
use crate::http::buffers::Charge;
use crate::http::documents::{VersionJson, revision_of};
use crate::http::json_text::{Document, JsonBody, JsonText, ValueJson};
use crate::http::problem::Problem;
use crate::store::StoreError;
use anser_model::types::operation::{Reply, Revision};
use anser_proto::client::ShownVersion;
use bytes::Bytes;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use utoipa::ToSchema;

/// The memory of an operation and its result, without their keys and values.
const OPERATION_BYTES: usize = 1 << 10;
/// No further get has a result once those of the earlier ones hold this much memory.
pub(super) const READ_BYTES_MAX: usize = 16 << 20;

/// The results of a batch.
#[derive(ToSchema)]
#[schema(as = BatchResults)]
#[expect(dead_code, reason = "it only describes the document that `Results` assembles")]
pub(super) struct ResultsJson {
    /// One result for each operation, in their order.
    results: Vec<ResultJson>,
}

/// The result of one operation.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = OperationResult)]
pub(super) struct ResultJson {
    /// The status that the operation would have as a request of its own.
    status: u16,
    /// After a get with status 200: the value, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<ValueJson>,
    /// The value, if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value_base64: Option<ValueJson>,
    /// The Unix time in milliseconds at which the value expires, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    /// After a get with status 300: the siblings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    versions: Vec<VersionJson>,
    /// In an available keyspace: the causal context, also with status 300 and 404.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// In a linearizable keyspace: the key's revision, also with status 412. A string, since it exceeds 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    /// With a status of 400 or more: the cause, as in a problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<String>,
    /// The cause and the remedy, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

/// The results so far, as JSON text.
pub(super) struct BatchResults {
    charge: RefCell<Charge>,
    /// The charge for the request, and for results without values.
    base_bytes: usize,
    read_bytes: Cell<usize>,
    texts: RefCell<Vec<JsonText>>,
}

impl ResultJson {
    /// The result of a get that has found one value.
    pub fn of_value(value: &Bytes, revision: Option<Revision>, expires_at_ms: Option<u64>) -> ResultJson {
        let text = ValueJson::text(value);
        ResultJson {
            value_base64: text.is_none().then(|| ValueJson::Base64(value.clone())),
            value: text,
            expires_at_ms,
            ..ResultJson::success(revision)
        }
    }

    /// The result of a get.
    pub fn of_versions(versions: &[ShownVersion]) -> ResultJson {
        match versions {
            [] => ResultJson::absent(),
            [version] => ResultJson::of_value(
                &version.value,
                revision_of(versions).map(Revision),
                version.expires_at_ms,
            ),
            siblings => {
                let versions = siblings.iter().map(VersionJson::from).collect();
                ResultJson { status: 300, versions, ..ResultJson::default() }
            }
        }
    }

    /// The result of a write in a linearizable keyspace.
    pub fn of_write(reply: Option<&Reply>) -> Result<ResultJson, Problem> {
        match reply {
            Some(Reply::Written { revision }) => Ok(ResultJson::success(Some(*revision))),
            Some(Reply::Deleted { .. }) => Ok(ResultJson::success(None)),
            Some(Reply::ConditionFailed { current }) => Err(Problem::condition_failed(*current)),
            Some(Reply::Rejected(why)) => Err(StoreError::rejected(*why).into()),
            _ => Err(StoreError::Unknown("the coordinator sent an unexpected reply".to_owned()).into()),
        }
    }

    pub fn success(revision: Option<Revision>) -> ResultJson {
        ResultJson {
            status: 200,
            revision: revision.as_ref().map(Revision::to_string),
            ..ResultJson::default()
        }
    }

    pub fn absent() -> ResultJson {
        Problem::new(Cause::KeyNotFound, "the key does not exist").into()
    }

    pub fn with_context(self, context: String) -> ResultJson {
        ResultJson { context: Some(context), ..self }
    }

    fn into_text(self) -> JsonText {
        let mut text = JsonText::default();
        text.push(self);
        text
    }
}

impl Document for ResultJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        let siblings = self.versions.iter_mut().flat_map(Document::values);
        self.value.iter_mut().chain(&mut self.value_base64).chain(siblings)
    }
}

impl From<Problem> for ResultJson {
    fn from(problem: Problem) -> ResultJson {
        let Problem { r#type, status, detail, revision, .. } = problem;
        ResultJson { status, revision, r#type: Some(r#type), detail: Some(detail), ..ResultJson::default() }
    }
}

impl BatchResults {
    /// Adds the memory of the operations to the charge for the request's body.
    pub fn new(mut charge: Charge, operations: usize) -> Result<BatchResults, Problem> {
        let base_bytes = charge.bytes() + operations * OPERATION_BYTES;
        charge.raise(base_bytes)?;
        Ok(BatchResults {
            charge: RefCell::new(charge),
            base_bytes,
            read_bytes: Cell::new(0),
            texts: RefCell::new((0..operations).map(|_| JsonText::default()).collect()),
        })
    }

    /// Checks that the response has room for a further get. The first always has, however large its value.
    pub fn check_room(&self) -> Result<(), Problem> {
        if self.read_bytes.get() < READ_BYTES_MAX {
            return Ok(());
        }
        let detail =
            format!("the batch has read over {} MiB; read this key in another one", READ_BYTES_MAX >> 20);
        Err(Problem::new(Cause::Limit, detail))
    }

    /// Builds and records the result of a get that has found `data_bytes`, if there is room for it.
    pub fn set_read(
        &self,
        index: usize,
        data_bytes: usize,
        build: impl FnOnce() -> ResultJson,
    ) -> Result<(), Problem> {
        self.check_room()?;
        let mut charge = self.charge.borrow_mut();
        charge.raise(self.base_bytes + self.read_bytes.get() + data_bytes)?;
        let text = build().into_text();
        let read_bytes = self.read_bytes.get() + text.held_bytes();
        charge.raise(self.base_bytes + read_bytes)?;
        self.read_bytes.set(read_bytes);
        self.store(index, text);
        Ok(())
    }

    /// Records a result without a value.
    pub fn set(&self, index: usize, result: ResultJson) {
        self.store(index, result.into_text());
    }

    /// Discards the results of a transaction's run, before the next.
    pub fn clear(&self) {
        self.texts.borrow_mut().fill_with(JsonText::default);
        self.read_bytes.set(0);
    }

    /// The [`ResultsJson`], which stays charged until it has been sent.
    pub fn into_body(self) -> JsonBody {
        let mut body = JsonText::default();
        body.push_encoded(r#"{"results":["#);
        for (index, text) in self.texts.into_inner().into_iter().enumerate() {
            if index > 0 {
                body.push_encoded(",");
            }
            body.append(text);
        }
        body.push_encoded("]}");
        body.finish(self.charge.into_inner())
    }

    fn store(&self, index: usize, text: JsonText) {
        if let Some(place) = self.texts.borrow_mut().get_mut(index) {
            *place = text;
        }
    }
}
