//! Compares the pattern matcher with the native one of Lua.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;

const PIECES: [&str; 24] = [
    "a", "b", ".", "%a", "%D", "[ab]", "[^a]", "[a-c]", "*", "*", "+", "-", "?", "(", ")", "(.)", "(a*)",
    "()", "^", "$", "%1", "%b()", "%f[a]", "]",
];

const SCRIPT: &str = "local subject, pattern, out = ARGV[1], ARGV[2], {}
    local function add(is_success, ...) out[#out + 1] = is_success and table.concat({...}, ',') or 'error' end
    add(pcall(string.find, subject, pattern))
    add(pcall(string.match, subject, pattern, 2))
    add(pcall(string.gsub, subject, pattern, '<%1>'))
    add(pcall(function() for first, second in subject:gmatch(pattern) do add(true, first, second) end end))
    return table.concat(out, ';')";

#[test]
fn patterns_match_as_in_native_lua() {
    let client = std::cell::RefCell::new(Client::new(patient()));
    let native = mlua::Lua::new();
    let function = native.load(SCRIPT).into_function().unwrap();
    let inputs = ("[aab1()]{0,6}", vec(select(&PIECES[..]), 0..6).prop_map(|pieces| pieces.concat()));
    let result = TestRunner::default().run(&inputs, |(subject, pattern)| {
        native.globals().set("ARGV", [&*subject, &*pattern]).unwrap();
        let expected = Frame::bulk(function.call::<String>(()).unwrap());
        prop_assert_eq!(client.borrow_mut().run(SCRIPT, &[&subject, &pattern]).unwrap().reply, expected);
        Ok(())
    });
    result.unwrap();
}
