//! `XREAD` and `XREADGROUP`.

use super::stream::{unlimited_if_zero, zero_if_negative};
use super::{Parsed, Request, is, key, stream_id};
use crate::action::{Action, Blocking, StreamRead};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::stream::missing_for_read;
use anser_model::types::operation::{Command, GroupCommand, StreamCommand};
use bytes::Bytes;

const NEW_WITHOUT_GROUP: &str =
    "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
const LAST_IN_GROUP: &str = "The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                             history of this consumer by specifying a proper ID, or use the > ID to get new \
                             messages. The $ ID would just return an empty result set.";

struct StreamReadOptions<'a> {
    /// The group and the consumer.
    member: Option<(&'a Bytes, &'a Bytes)>,
    count: u64,
    needs_ack: bool,
    blocking: Blocking,
}

pub(crate) fn read(request: &Request) -> Parsed {
    let is_of_group = request.name == "xreadgroup";
    let (options, streams) = options(request, is_of_group)?;
    let (names, ids) = streams.split_at(streams.len() / 2);
    if names.len() != ids.len() {
        let name = request.name;
        let symbol = if is_of_group { '>' } else { '$' };
        return Err(error(format_args!(
            "Unbalanced '{name}' list of streams: for each stream key an ID or '{symbol}' must be specified."
        )));
    }
    let group = options.member.map(|(group, _)| group.clone());
    let probe = Command::from(match &group {
        Some(group) => GroupCommand::Undelivered.on(group.clone()),
        None if is_of_group => return Err(error("Missing GROUP option for XREADGROUP")),
        None => StreamCommand::LastEntryId,
    });
    let mut parts = Vec::with_capacity(names.len());
    let mut fault = None;
    for (name, id) in names.iter().zip(ids) {
        // The empty key is always absent.
        let command = match &group {
            Some(group) if name.is_empty() => Err(missing_for_read(name, group)),
            _ => options.command(id),
        };
        fault = command.as_ref().err().cloned();
        if !name.is_empty() {
            parts.push((key(name)?, command.map_or_else(|_| probe.clone(), Command::from)));
        }
        if fault.is_some() {
            // The keys so far are only checked, since their errors take precedence.
            parts.iter_mut().for_each(|(_, command)| command.clone_from(&probe));
            break;
        }
    }
    let read = StreamRead { parts, probe, count: options.count, blocking: options.blocking, group, fault };
    Ok(Action::StreamRead(Box::new(read)))
}

/// The options, and the arguments after `STREAMS`.
fn options<'a>(
    request: &Request<'a>,
    is_of_group: bool,
) -> Result<(StreamReadOptions<'a>, &'a [Bytes]), Frame> {
    let check_group = |option: &str| {
        if is_of_group {
            return Ok(());
        }
        Err(error(format_args!(
            "The {option} option is only supported by XREADGROUP. You called XREAD instead."
        )))
    };
    let mut options =
        StreamReadOptions { member: None, count: u64::MAX, needs_ack: true, blocking: Blocking::No };
    let mut arguments = request.rest(1);
    loop {
        arguments = match arguments {
            [name, streams @ ..] if is(name, "streams") && !streams.is_empty() => {
                return Ok((options, streams));
            }
            [name, ms, rest @ ..] if is(name, "block") => {
                options.blocking = timeout(ms, request.now_ms())?;
                rest
            }
            [name, count, rest @ ..] if is(name, "count") => {
                options.count = unlimited_if_zero(zero_if_negative(count)?);
                rest
            }
            [name, group, consumer, rest @ ..] if is(name, "group") => {
                check_group("GROUP")?;
                options.member = Some((group, consumer));
                rest
            }
            [name, rest @ ..] if is(name, "noack") => {
                check_group("NOACK")?;
                options.needs_ack = false;
                rest
            }
            _ => return Err(errors::syntax()),
        };
    }
}

fn timeout(ms: &[u8], now_ms: u64) -> Result<Blocking, Frame> {
    match number::integer(ms).ok_or_else(|| error("timeout is not an integer or out of range"))? {
        ..0 => Err(error("timeout is negative")),
        0 => Ok(Blocking::Forever),
        ms if ms.checked_add_unsigned(now_ms).is_some() => Ok(Blocking::ForMs(ms.unsigned_abs())),
        _ => Err(error("timeout is out of range")),
    }
}

impl StreamReadOptions<'_> {
    /// The read of one stream.
    fn command(&self, id: &[u8]) -> Result<StreamCommand, Frame> {
        let count = self.count;
        let Some((group, consumer)) = self.member else {
            return match id {
                b">" => Err(error(NEW_WITHOUT_GROUP)),
                b"$" => Ok(StreamCommand::LastId),
                _ => Ok(StreamCommand::Read { after: stream_id::exact(id)?, count }),
            };
        };
        let consumer = consumer.clone();
        let command = match id {
            b">" => GroupCommand::ReadNew { consumer, count, needs_ack: self.needs_ack },
            b"$" => return Err(error(LAST_IN_GROUP)),
            _ => GroupCommand::ReadPending { consumer, after: stream_id::exact(id)?, count },
        };
        Ok(command.on(group.clone()))
    }
}
