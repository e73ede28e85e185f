//! `BITFIELD` and `BITFIELD_RO`.

use super::string::bit_offset;
use super::{Parsed, Request, integer, is, keyword};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::Shape;
use anser_model::types::operation::{BitField, FieldAction, Overflow, StringCommand};

const OVERFLOWS: [(&str, Overflow); 3] =
    [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];
const INVALID_TYPE: &str =
    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

pub(crate) fn bitfield(request: &Request) -> Parsed {
    let mut fields = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut arguments = request.rest(2);
    while let [name, rest @ ..] = arguments {
        arguments = match rest {
            [kind, offset, rest @ ..] if is(name, "get") => {
                fields.push(field(kind, offset)?);
                rest
            }
            [kind, offset, value, rest @ ..] if is(name, "set") || is(name, "incrby") => {
                let field = field(kind, offset)?;
                let action = if is(name, "set") { FieldAction::Set } else { FieldAction::Increment };
                fields.push(BitField { action: action(integer(value)?, overflow), ..field });
                rest
            }
            [rule, rest @ ..] if is(name, "overflow") => {
                overflow = keyword(rule, &OVERFLOWS).map_err(|_| error("Invalid OVERFLOW type specified"))?;
                rest
            }
            _ => return Err(errors::syntax()),
        };
    }
    if request.name.ends_with("_ro") && fields.iter().any(BitField::is_write) {
        return Err(error("BITFIELD_RO only supports the GET subcommand"));
    }
    request.string(StringCommand::BitFields(fields), Shape::Integers)
}

/// The read of a field, given a type such as `u8`. An offset after `#` counts fields instead of bits.
fn field(kind: &[u8], offset: &[u8]) -> Result<BitField, Frame> {
    let (is_signed, bits) = match kind.split_first().map(|(sign, digits)| (sign, number::integer(digits))) {
        Some((b'i', Some(bits @ 1..=64))) => (true, bits as u8),
        Some((b'u', Some(bits @ 1..=63))) => (false, bits as u8),
        _ => return Err(error(INVALID_TYPE)),
    };
    let offset = match offset.strip_prefix(b"#") {
        Some(index) => bit_offset(index, bits)?,
        None => bit_offset(offset, 1)?,
    };
    Ok(BitField { offset, bits, is_signed, action: FieldAction::Get })
}
