//! The `bit` table: operations on signed 32-bit integers, with the interface of Lua BitOp.

use mlua::{Lua, Table, Variadic};

type Unary = fn(i32) -> i32;
type Binary = fn(i32, i32) -> i32;

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    let bit = lua.create_table()?;
    let unary: [(&str, Unary); 3] = [("tobit", |x| x), ("bnot", |x| !x), ("bswap", i32::swap_bytes)];
    for (name, operation) in unary {
        bit.set(name, lua.create_function(move |_, number| Ok(operation(bits(number))))?)?;
    }
    let binary: [(&str, Binary); 8] = [
        ("band", |x, y| x & y),
        ("bor", |x, y| x | y),
        ("bxor", |x, y| x ^ y),
        ("lshift", |x, count| x.wrapping_shl(count as u32)),
        ("rshift", |x, count| (x as u32).wrapping_shr(count as u32) as i32),
        ("arshift", |x, count| x.wrapping_shr(count as u32)),
        ("rol", |x, count| x.rotate_left(count as u32)),
        ("ror", |x, count| x.rotate_right(count as u32)),
    ];
    for (name, operation) in binary {
        let fold = move |_: &Lua, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(bits).fold(bits(first), operation))
        };
        bit.set(name, lua.create_function(fold)?)?;
    }
    bit.set("tohex", lua.create_function(|_, (number, digits)| Ok(hexadecimal(number, digits)))?)?;
    Ok(bit)
}

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

/// A negative number of digits selects upper case.
fn hexadecimal(number: f64, digits: Option<f64>) -> String {
    let digits = digits.map_or(8, bits);
    let text = format!("{:08x}", bits(number)).split_off(8 - digits.unsigned_abs().min(8) as usize);
    if digits < 0 { text.to_ascii_uppercase() } else { text }
}
