//! Commands on the connection and the server.

use super::{Parsed, Request, at_least, integer_between, is};
use crate::action::{Action, ClientAction, ConnectionAction, Credentials};
use crate::errors::{self, error, excerpt};
use crate::frame::{Frame, Protocol};
use crate::number;
use crate::pattern::Pattern;
use crate::sentinel::SentinelQuery;
use bytes::Bytes;

/// The longest name or version of a client, which the connection keeps and `CLIENT LIST` repeats.
const LABEL_BYTES_MAX: usize = 1024;
/// The most patterns of `CONFIG GET`.
const PATTERNS_MAX: usize = 64;

pub(crate) fn client(action: ClientAction) -> Parsed {
    Ok(Action::Connection(ConnectionAction::Client(action)))
}

pub(crate) fn sentinel(query: SentinelQuery) -> Parsed {
    Ok(Action::Connection(ConnectionAction::Sentinel(query)))
}

pub(crate) fn ping(request: &Request) -> Parsed {
    match request.rest(1) {
        [] => Ok(Action::Reply(Frame::status("PONG"))),
        [message] => Ok(Action::Reply(Frame::Bulk(message.clone()))),
        _ => Err(errors::arity(request.name)),
    }
}

pub(crate) fn time(request: &Request) -> Parsed {
    let now_ms = request.now_ms();
    let seconds_and_micros = [now_ms / 1000, now_ms % 1000 * 1000];
    Ok(Action::Reply(Frame::Array(seconds_and_micros.map(|part| Frame::bulk(part.to_string())).into())))
}

pub(crate) fn hello(request: &Request) -> Parsed {
    let protocol = match request.rest(1).first().map(|version| number::integer(version)) {
        None => None,
        Some(Some(2)) => Some(Protocol::Resp2),
        Some(Some(3)) => Some(Protocol::Resp3),
        Some(Some(_)) => return Err(Frame::error("NOPROTO unsupported protocol version")),
        Some(None) => return Err(error("Protocol version is not an integer or out of range")),
    };
    let mut credentials = None;
    let mut name = None;
    let mut options = request.rest(2);
    while let [option, rest @ ..] = options {
        options = match rest {
            [user, password, rest @ ..] if is(option, "auth") => {
                credentials = Some(Credentials { user: Some(user.clone()), password: password.clone() });
                rest
            }
            [text, rest @ ..] if is(option, "setname") => {
                name = Some(label(text, "Client names")?);
                rest
            }
            _ => return Err(error(format_args!("Syntax error in HELLO option '{}'", excerpt(option)))),
        };
    }
    Ok(Action::Connection(ConnectionAction::Hello { protocol, credentials, name }))
}

pub(crate) fn auth(request: &Request) -> Parsed {
    let (user, password) = match request.rest(1) {
        [password] => (None, password.clone()),
        [user, password] => (Some(user.clone()), password.clone()),
        _ => return Err(errors::syntax()),
    };
    Ok(Action::Connection(ConnectionAction::Auth(Credentials { user, password })))
}

pub(crate) fn select(request: &Request) -> Parsed {
    Ok(Action::Connection(ConnectionAction::Select(database(request.at(1)?)?)))
}

pub(super) fn database(text: &[u8]) -> Result<u32, Frame> {
    let index = integer_between(text, i32::MIN.into(), i32::MAX.into())?;
    u32::try_from(index).map_err(|_| error("DB index is out of range"))
}

/// A name or version that cannot break the lines and fields of `CLIENT LIST`.
fn label(text: &Bytes, subject: &str) -> Result<Bytes, Frame> {
    if !text.iter().all(u8::is_ascii_graphic) {
        return Err(error(format_args!("{subject} cannot contain spaces, newlines or special characters.")));
    }
    if text.len() > LABEL_BYTES_MAX {
        return Err(errors::limit(format_args!("{subject} cannot be longer than {LABEL_BYTES_MAX} bytes")));
    }
    Ok(text.clone())
}

pub(crate) fn set_name(request: &Request) -> Parsed {
    client(ClientAction::SetName(label(request.at(2)?, "Client names")?))
}

pub(crate) fn set_info(request: &Request) -> Parsed {
    let attribute = excerpt(request.at(2)?);
    let value = request.at(3)?;
    match attribute.to_ascii_lowercase().as_str() {
        "lib-name" => client(ClientAction::SetLibraryName(label(value, &attribute)?)),
        "lib-ver" => client(ClientAction::SetLibraryVersion(label(value, &attribute)?)),
        _ => Err(error(format_args!("Unrecognized option '{attribute}'"))),
    }
}

/// `CLIENT NO-EVICT` and `CLIENT NO-TOUCH`, which change nothing. Keys have no access times, and no client
/// may be exempt from the limit on buffers.
pub(crate) fn ignored_switch(request: &Request) -> Parsed {
    let state = request.at(2)?;
    if is(state, "on") || is(state, "off") { Ok(Action::Reply(Frame::OK)) } else { Err(errors::syntax()) }
}

pub(crate) fn list_clients(request: &Request) -> Parsed {
    let ids = match request.rest(2) {
        [] => None,
        [option, kind] if is(option, "type") => match excerpt(kind).to_ascii_lowercase().as_str() {
            "normal" => return client(ClientAction::List { ids: None, is_subscribed: Some(false) }),
            "pubsub" => return client(ClientAction::List { ids: None, is_subscribed: Some(true) }),
            "master" | "replica" | "slave" => Some(Vec::new()),
            _ => return Err(error(format_args!("Unknown client type '{}'", excerpt(kind)))),
        },
        [option, ids @ ..] if is(option, "id") && !ids.is_empty() => {
            let ids: Option<_> = ids.iter().map(|id| number::integer(id).map(i64::cast_unsigned)).collect();
            Some(ids.ok_or_else(|| error("Invalid client ID"))?)
        }
        _ => return Err(errors::syntax()),
    };
    client(ClientAction::List { ids, is_subscribed: None })
}

pub(crate) fn info(request: &Request) -> Parsed {
    let sections = request.rest(1).iter().map(|section| section.to_ascii_lowercase().into());
    Ok(Action::Connection(ConnectionAction::Info(sections.collect())))
}

pub(crate) fn config_get(request: &Request) -> Parsed {
    if request.rest(2).len() > PATTERNS_MAX {
        return Err(errors::limit(format_args!("too many parameters; the limit is {PATTERNS_MAX}")));
    }
    let patterns = request.rest(2).iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase()));
    Ok(Action::Connection(ConnectionAction::ConfigGet(patterns.collect::<Result<_, _>>()?)))
}

pub(crate) fn wait(request: &Request) -> Parsed {
    let replicas = request.integer(1)?;
    let timeout_ms = wait_timeout(request, 2)?;
    Ok(Action::Connection(ConnectionAction::Wait { replicas, timeout_ms }))
}

pub(crate) fn waitaof(request: &Request) -> Parsed {
    integer_between(request.at(1)?, 0, 1)?;
    at_least(0, request.at(2)?, "value is out of range, must be positive")?;
    wait_timeout(request, 3)?;
    Ok(Action::Connection(ConnectionAction::WaitForSync))
}

fn wait_timeout(request: &Request, position: usize) -> Result<u64, Frame> {
    let ms = number::integer(request.at(position)?)
        .ok_or_else(|| error("timeout is not an integer or out of range"))?;
    let timeout_ms = u64::try_from(ms).map_err(|_| error("timeout is negative"))?;
    if ms.checked_add_unsigned(request.now_ms()).is_none() {
        return Err(error("timeout is out of range"));
    }
    Ok(timeout_ms)
}
