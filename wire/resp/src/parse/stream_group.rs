//! `XGROUP`, `XINFO`, and the commands on a group's pending entries.
//!
//! Redis reports some bad arguments only if the key or the group exists. Such a request becomes a read that
//! needs the same, with [`StreamForm::BadArgument`].

use super::stream::{unlimited_if_zero, zero_if_negative};
use super::{Parsed, Request, integer, is, stream_id};
use crate::errors::{self, error, excerpt};
use crate::frame::Frame;
use crate::number;
use crate::render::Shape;
use crate::render::stream::{StreamForm, StreamShape};
use anser_model::types::operation::{ClaimOptions, Claimant, DeliveryTime, GroupCommand, StreamCommand};

/// A read that fails without the key.
const NEEDS_KEY: StreamCommand = StreamCommand::Info { full: None };
const FULL_INFO_COUNT_DEFAULT: u64 = 10;
const AUTO_CLAIM_COUNT_DEFAULT: u64 = 100;
const AUTO_CLAIM_COUNT_MAX: i64 = i64::MAX / 16;

/// The request without a subcommand's name, so that its key is at position 1 and its group at 2.
fn aligned<'a>(request: &Request<'a>) -> Request<'a> {
    Request { arguments: request.rest(usize::from(request.name.contains('|'))), ..*request }
}

fn on_stream(request: &Request, command: StreamCommand, form: StreamForm) -> Parsed {
    let request = aligned(request);
    let group = request.arguments.get(2).cloned().unwrap_or_default();
    let shape = StreamShape { command: request.name, key: request.bytes(1)?, group, form };
    request.on_key(command.into(), Shape::Stream(Box::new(shape)))
}

pub(crate) fn on_group(request: &Request, command: GroupCommand) -> Parsed {
    let form = match &command {
        GroupCommand::Claim { claimant, .. } | GroupCommand::AutoClaim { claimant, .. }
            if claimant.ids_only =>
        {
            StreamForm::IdsOnly
        }
        _ => StreamForm::Plain,
    };
    on_stream(request, command.on(aligned(request).bytes(2)?), form)
}

/// Like [`on_group`], for arguments whose faults count only if the group exists.
fn on_existing_group(request: &Request, parsed: Result<GroupCommand, Frame>) -> Parsed {
    match parsed {
        Ok(command) => on_group(request, command),
        Err(fault) => {
            let needs_group = GroupCommand::Undelivered.on(aligned(request).bytes(2)?);
            on_stream(request, needs_group, StreamForm::BadArgument(fault))
        }
    }
}

fn bad_subcommand(request: &Request) -> Frame {
    let container = request.name.split('|').next().unwrap_or_default().to_ascii_uppercase();
    let name = excerpt(&request.bytes(1).unwrap_or_default());
    error(format_args!("unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP."))
}

/// `ENTRIESREAD`, and whether `MKSTREAM` is given.
fn position_options(request: &Request, may_create: bool) -> Result<(Option<u64>, bool), Frame> {
    let mut entries_read = None;
    let mut creates_key = false;
    let mut options = request.rest(5).iter();
    while let Some(name) = options.next() {
        if may_create && is(name, "mkstream") {
            creates_key = true;
        } else if is(name, "entriesread")
            && let Some(value) = options.next()
        {
            let number = integer(value)?;
            if number < -1 {
                return Err(error("value for ENTRIESREAD must be positive or -1"));
            }
            entries_read = u64::try_from(number).ok();
        } else {
            return Err(bad_subcommand(request));
        }
    }
    Ok((entries_read, creates_key))
}

pub(crate) fn create(request: &Request) -> Parsed {
    let (entries_read, creates_key) = position_options(request, true)?;
    let after = match request.at(4)? {
        _ if request.rest(5).len() > 3 => Err(bad_subcommand(request)),
        id if is(id, "$") => Ok(None),
        id => stream_id::exact(id).map(Some),
    };
    match after {
        Ok(after) => on_group(request, GroupCommand::Create { after, entries_read, creates_key }),
        Err(fault) if creates_key => {
            on_stream(request, StreamCommand::Length, StreamForm::BadArgument(fault))
        }
        Err(fault) => on_stream(request, NEEDS_KEY, StreamForm::BadArgument(fault)),
    }
}

pub(crate) fn set_id(request: &Request) -> Parsed {
    let (entries_read, _) = position_options(request, false)?;
    let after = match request.at(4)? {
        _ if request.rest(5).len() > 2 => Err(bad_subcommand(request)),
        id if is(id, "$") => Ok(None),
        id => stream_id::or_extreme(id, 0).map(Some),
    };
    on_existing_group(request, after.map(|after| GroupCommand::SetId { after, entries_read }))
}

pub(crate) fn acknowledge(request: &Request) -> Parsed {
    on_existing_group(request, stream_id::all_exact(request.rest(3)).map(GroupCommand::Acknowledge))
}

pub(crate) fn pending(request: &Request) -> Parsed {
    let (idle_ms_min, range) = match request.rest(3) {
        [] => return on_group(request, GroupCommand::PendingSummary),
        all if !(3..=6).contains(&all.len()) => return Err(errors::syntax()),
        [name, idle_ms, range @ ..] if is(name, "idle") => (zero_if_negative(idle_ms)?, range),
        range => (0, range),
    };
    let [first, last, count, rest @ ..] = range else { return Err(errors::syntax()) };
    let count = zero_if_negative(count)?;
    let first = stream_id::first(first)?;
    let last = stream_id::last(last)?;
    let consumer = rest.first().cloned();
    on_group(request, GroupCommand::Pending { first, last, count, idle_ms_min, consumer })
}

/// A number in a claim; `None` if it is negative.
fn claim_number(request: &Request, text: &[u8], meaning: &str) -> Result<Option<u64>, Frame> {
    let invalid =
        || error(format_args!("Invalid {meaning} argument for {}", request.name.to_ascii_uppercase()));
    Ok(u64::try_from(number::integer(text).ok_or_else(invalid)?).ok())
}

fn claimant(request: &Request) -> Result<Claimant, Frame> {
    let idle_ms_min = claim_number(request, request.at(4)?, "min-idle-time")?.unwrap_or(0);
    Ok(Claimant { consumer: request.bytes(3)?, idle_ms_min, ids_only: false })
}

pub(crate) fn claim(request: &Request) -> Parsed {
    on_existing_group(request, claim_command(request))
}

fn claim_command(request: &Request) -> Result<GroupCommand, Frame> {
    let mut claimant = claimant(request)?;
    // The options begin at the first argument that is no ID.
    let ids: Vec<_> = request.rest(5).iter().map_while(|id| stream_id::exact(id).ok()).collect();
    let mut options = ClaimOptions::default();
    let mut arguments = request.rest(5 + ids.len()).iter();
    while let Some(name) = arguments.next() {
        let unrecognized = || error(format_args!("Unrecognized XCLAIM option '{}'", excerpt(name)));
        let mut value = || arguments.next().ok_or_else(unrecognized);
        if is(name, "force") {
            options.forces = true;
        } else if is(name, "justid") {
            claimant.ids_only = true;
        } else if is(name, "idle") {
            options.delivered = claim_number(request, value()?, "IDLE option")?.map(DeliveryTime::IdleMs);
        } else if is(name, "time") {
            options.delivered = claim_number(request, value()?, "TIME option")?.map(DeliveryTime::AtMs);
        } else if is(name, "retrycount") {
            options.deliveries = claim_number(request, value()?, "RETRYCOUNT option")?;
        } else if is(name, "lastid") {
            options.last_id = stream_id::exact(value()?)?;
        } else {
            return Err(unrecognized());
        }
    }
    Ok(GroupCommand::Claim { claimant, ids, options })
}

pub(crate) fn auto_claim(request: &Request) -> Parsed {
    let mut claimant = claimant(request)?;
    let first = stream_id::first(request.at(5)?)?;
    let mut count = AUTO_CLAIM_COUNT_DEFAULT;
    let mut options = request.rest(6).iter();
    while let Some(name) = options.next() {
        if is(name, "justid") {
            claimant.ids_only = true;
        } else if is(name, "count")
            && let Some(value) = options.next()
        {
            let Some(given @ 1..=AUTO_CLAIM_COUNT_MAX) = number::integer(value) else {
                return Err(error("COUNT must be > 0"));
            };
            count = given.unsigned_abs();
        } else {
            return Err(errors::syntax());
        }
    }
    on_group(request, GroupCommand::AutoClaim { claimant, first, count })
}

/// `XINFO STREAM`.
pub(crate) fn info(request: &Request) -> Parsed {
    let count = match request.rest(3) {
        [] => return on_stream(request, StreamCommand::Info { full: None }, StreamForm::Plain),
        [full] if is(full, "full") => Ok(FULL_INFO_COUNT_DEFAULT),
        [full, name, count] if is(full, "full") && is(name, "count") => integer(count)
            .map(|count| u64::try_from(count).map_or(FULL_INFO_COUNT_DEFAULT, unlimited_if_zero)),
        _ => Err(bad_subcommand(request)),
    };
    match count {
        Ok(count) => on_stream(request, StreamCommand::Info { full: Some(count) }, StreamForm::Full),
        Err(fault) => on_stream(request, NEEDS_KEY, StreamForm::BadArgument(fault)),
    }
}

/// `XINFO GROUPS`.
pub(crate) fn groups(request: &Request) -> Parsed {
    on_stream(request, StreamCommand::Groups, StreamForm::Plain)
}
