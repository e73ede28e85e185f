//! Reads the format strings of `struct`. Sizes and the default byte order are those of x86-64 on any machine.

use crate::budget;
use crate::library::packing::bad_argument;
use mlua::{Error, Lua};

/// The size of the widest integer.
const INTEGER_BYTES_MAX: usize = 32;
/// The greatest number in a format.
const NUMBER_MAX: usize = i32::MAX as usize;
/// The alignment of a `!` without a number.
const NATIVE_ALIGNMENT: usize = 8;

/// The meaning of an option.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StructOption {
    Number(NumberEncoding),
    /// `x`.
    Zero,
    /// `c` with a size above 0.
    FixedString,
    /// `c0`.
    CountedString,
    /// `s`.
    TerminatedString,
    /// A space, or an option that only affects the later ones.
    Setting,
    /// Any other character.
    Unknown(u8),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NumberEncoding {
    Signed,
    Unsigned,
    Float,
    Double,
}

/// An option, and its place in the data.
pub(super) struct StructField {
    pub option: StructOption,
    /// The number of bytes before it that align it.
    pub padding: usize,
    /// 0 if it depends on the data.
    pub size: usize,
    pub is_big_endian: bool,
}

pub(super) struct StructFormat<'a> {
    lua: &'a Lua,
    unread: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

impl<'a> StructFormat<'a> {
    pub fn new(lua: &'a Lua, text: &'a [u8]) -> StructFormat<'a> {
        StructFormat { lua, unread: text, is_big_endian: false, alignment_max: 1 }
    }

    /// The next field, which follows `position` bytes of data. A zero byte ends the format.
    pub fn next_field(&mut self, position: usize) -> mlua::Result<Option<StructField>> {
        budget::spend(self.lua, 1)?;
        let Some(letter @ 1..) = self.unread.split_off_first().copied() else { return Ok(None) };
        let (option, size) = self.option(letter)?;
        let mut padding = 0;
        if size > 0 && option != StructOption::FixedString {
            // Not a remainder: Redis uses this mask even for a size such as 3.
            let alignment = size.min(self.alignment_max);
            let mask = alignment - 1;
            padding = (alignment - (position & mask)) & mask;
        }
        Ok(Some(StructField { option, padding, size, is_big_endian: self.is_big_endian }))
    }

    /// The option that starts with a letter, and its size.
    fn option(&mut self, letter: u8) -> mlua::Result<(StructOption, usize)> {
        let encoding =
            if letter.is_ascii_lowercase() { NumberEncoding::Signed } else { NumberEncoding::Unsigned };
        let integer = StructOption::Number(encoding);
        Ok(match letter {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'i' | b'I' => (integer, self.integer_size()?),
            b'l' | b'L' | b'T' => (integer, 8),
            b'f' => (StructOption::Number(NumberEncoding::Float), 4),
            b'd' => (StructOption::Number(NumberEncoding::Double), 8),
            b'x' => (StructOption::Zero, 1),
            b'c' => match self.number()?.unwrap_or(1) {
                0 => (StructOption::CountedString, 0),
                size => (StructOption::FixedString, size),
            },
            b's' => (StructOption::TerminatedString, 0),
            b'<' | b'>' => {
                self.is_big_endian = letter == b'>';
                (StructOption::Setting, 0)
            }
            b'!' => {
                self.alignment_max = self.alignment()?;
                (StructOption::Setting, 0)
            }
            b' ' => (StructOption::Setting, 0),
            _ => (StructOption::Unknown(letter), 0),
        })
    }

    fn integer_size(&mut self) -> mlua::Result<usize> {
        let size = self.number()?.unwrap_or(4);
        if size > INTEGER_BYTES_MAX {
            let text = format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
            return Err(Error::runtime(text));
        }
        Ok(size)
    }

    fn alignment(&mut self) -> mlua::Result<usize> {
        let alignment = self.number()?.unwrap_or(NATIVE_ALIGNMENT);
        if !alignment.is_power_of_two() {
            return Err(Error::runtime(format!("alignment {alignment} is not a power of 2")));
        }
        Ok(alignment)
    }

    /// Reads the digits that follow, if there are any.
    fn number(&mut self) -> mlua::Result<Option<usize>> {
        let mut number: Option<usize> = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.unread {
            let longer = number.unwrap_or(0) * 10 + usize::from(*digit - b'0');
            if longer > NUMBER_MAX {
                return Err(Error::runtime("integral size overflow"));
            }
            number = Some(longer);
            self.unread = rest;
        }
        Ok(number)
    }
}

pub(super) fn invalid_option(letter: u8) -> Error {
    bad_argument(&format!("invalid format option '{}'", char::from(letter)))
}
