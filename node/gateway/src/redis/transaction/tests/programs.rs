//! Random blocks and scripts on a few strings and lists.

use super::{Request, request};
use bytes::Bytes;
use fastrand::Rng;

pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];
/// The longest value, in units of a case's scale.
pub(super) const VALUE_UNITS_MAX: usize = 30;
/// The number of Lua instructions of [`Statement::Spin`], at least.
pub(super) const SPIN_INSTRUCTIONS: u64 = 30_000;
/// The memory of [`Statement::Hoard`].
pub(super) const HOARD_BYTES: usize = 3 << 20;

pub(super) type Name = &'static str;

/// A run of one letter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text {
    letter: char,
    length: usize,
}

impl Text {
    pub(super) fn random(random: &mut Rng, scale: usize) -> Text {
        Text { letter: random.lowercase(), length: random.usize(1..=VALUE_UNITS_MAX) * scale }
    }

    pub(super) fn bytes(self) -> Bytes {
        vec![self.letter as u8; self.length].into()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Set(Name, Text),
    Append(Name, Text),
    Get(Name),
    GetAndDelete(Name),
    Delete(Name),
    Push(Name, Text),
    Pop(Name),
    Range(Name),
    Move(Name, Name),
    GetTwo(Name, Name),
    DeleteTwo(Name, Name),
    Publish(Text),
}

impl Operation {
    /// An operation that mostly uses `key`.
    fn random(random: &mut Rng, key: Name, scale: usize) -> Operation {
        let other = any_key(random);
        let text = Text::random(random, scale);
        match random.usize(..40) {
            0..2 => Operation::Set(key, text),
            2..8 => Operation::Append(key, text),
            8..11 => Operation::Get(key),
            11..14 => Operation::GetAndDelete(key),
            14..17 => Operation::Delete(key),
            17..26 => Operation::Push(key, text),
            26..29 => Operation::Pop(key),
            29..35 => Operation::Range(key),
            35 => Operation::Move(key, other),
            36 => Operation::GetTwo(key, other),
            37 => Operation::DeleteTwo(key, other),
            _ => Operation::Publish(text),
        }
    }

    pub(super) fn keys(self) -> Vec<Name> {
        use Operation::*;
        match self {
            Set(key, _) | Append(key, _) | Push(key, _) => vec![key],
            Get(key) | GetAndDelete(key) | Delete(key) | Pop(key) | Range(key) => vec![key],
            Move(first, second) | GetTwo(first, second) | DeleteTwo(first, second) => vec![first, second],
            Publish(_) => Vec::new(),
        }
    }

    pub(super) fn is_write(self) -> bool {
        !matches!(self, Operation::Get(_) | Operation::Range(_) | Operation::GetTwo(..))
    }

    /// The words of the request, and its last argument if that is a text.
    fn words(self) -> (String, Option<Text>) {
        match self {
            Operation::Set(key, text) => (format!("SET {key}"), Some(text)),
            Operation::Append(key, text) => (format!("APPEND {key}"), Some(text)),
            Operation::Get(key) => (format!("GET {key}"), None),
            Operation::GetAndDelete(key) => (format!("GETDEL {key}"), None),
            Operation::Delete(key) => (format!("DEL {key}"), None),
            Operation::Push(key, text) => (format!("RPUSH {key}"), Some(text)),
            Operation::Pop(key) => (format!("LPOP {key}"), None),
            Operation::Range(key) => (format!("LRANGE {key} 0 -1"), None),
            Operation::Move(from, to) => (format!("LMOVE {from} {to} LEFT RIGHT"), None),
            Operation::GetTwo(first, second) => (format!("MGET {first} {second}"), None),
            Operation::DeleteTwo(first, second) => (format!("DEL {first} {second}"), None),
            Operation::Publish(text) => ("PUBLISH news".to_owned(), Some(text)),
        }
    }

    pub(super) fn request(self) -> Request {
        let (words, text) = self.words();
        request(&words).into_iter().chain(text.map(Text::bytes)).collect()
    }

    fn lua_arguments(self) -> String {
        let (words, text) = self.words();
        let last = text.map(|text| format!("('{}'):rep({})", text.letter, text.length));
        words.split(' ').map(|word| format!("'{word}'")).chain(last).collect::<Vec<_>>().join(", ")
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Statement {
    /// Adds its reply to the script's result.
    Call(Operation, Protection),
    Raise,
    MissingCommand(Protection),
    MissingLibrary(Protection),
    Spin,
    Hoard,
}

/// How a statement's error is caught.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    None,
    Caught,
}

impl Statement {
    fn random(random: &mut Rng, key: Name, scale: usize) -> Statement {
        let protection = if random.usize(..4) == 0 { Protection::None } else { Protection::Caught };
        let key = if random.usize(..16) == 0 { any_key(random) } else { key };
        match random.usize(..60) {
            0 => Statement::Raise,
            1..3 => Statement::MissingCommand(protection),
            3..5 => Statement::MissingLibrary(protection),
            5 => Statement::Spin,
            6 => Statement::Hoard,
            _ => Statement::Call(Operation::random(random, key, scale), protection),
        }
    }

    fn lua(self) -> String {
        let protected = |body: &str, protection| match protection {
            Protection::None => body.to_owned(),
            Protection::Caught => format!("pcall(function() {body} end)"),
        };
        match self {
            Statement::Call(operation, protection) => {
                let function = if protection == Protection::Caught { "pcall" } else { "call" };
                format!("all[#all + 1] = redis.{function}({})", operation.lua_arguments())
            }
            Statement::Raise => "error({err = 'RAISED by the script'})".to_owned(),
            Statement::MissingCommand(protection) => protected("redis.call('GEOPOS', 'places')", protection),
            Statement::MissingLibrary(protection) => protected("coroutine.running()", protection),
            Statement::Spin => {
                protected(&format!("for _ = 1, {SPIN_INSTRUCTIONS} do end"), Protection::Caught)
            }
            Statement::Hoard => protected(&format!("local _ = ('x'):rep({HOARD_BYTES})"), Protection::Caught),
        }
    }
}

/// One command of a block.
#[derive(Clone, Debug)]
pub(super) enum Element {
    Operation(Operation),
    /// A script with the key that it declares.
    Script(Option<Name>, Vec<Statement>),
    /// A write whose key is empty, which only Redis accepts.
    EmptyKey,
}

impl Element {
    fn random_script(random: &mut Rng, key: Name, scale: usize) -> Element {
        let statements = (0..random.usize(1..8)).map(|_| Statement::random(random, key, scale)).collect();
        let declared = if random.usize(..10) > 0 { Some(key) } else { None };
        Element::Script(declared, statements)
    }

    pub(super) fn request(&self) -> Request {
        match self {
            Element::Operation(operation) => operation.request(),
            Element::Script(key, statements) => {
                let lines: Vec<String> = statements.iter().map(|statement| statement.lua()).collect();
                let source = format!("local all = {{}}\n{}\nreturn all", lines.join("\n"));
                let keys = key.map_or("0".to_owned(), |key| format!("1 {key}"));
                ["EVAL".into(), source.into()].into_iter().chain(request(&keys)).collect()
            }
            Element::EmptyKey => request("INCR "),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Program {
    pub elements: Vec<Element>,
    /// If not, it is one script.
    pub is_block: bool,
    pub watched: Option<Name>,
}

impl Program {
    pub(super) fn random(random: &mut Rng, scale: usize) -> Program {
        let home = any_key(random);
        if random.usize(..4) == 0 {
            let elements = vec![Element::random_script(random, home, scale)];
            return Program { elements, is_block: false, watched: None };
        }
        let is_on_one_key = random.usize(..3) == 0;
        let has_scripts = random.bool();
        let mut elements = Vec::new();
        for _ in 0..random.usize(1..10) {
            let key = if is_on_one_key { home } else { any_key(random) };
            elements.push(match random.usize(..200) {
                0 => Element::EmptyKey,
                1..50 if has_scripts => Element::random_script(random, key, scale),
                _ => Element::Operation(Operation::random(random, key, scale)),
            });
        }
        let watched = if random.usize(..8) == 0 { Some(home) } else { None };
        Program { elements, is_block: true, watched }
    }
}

fn any_key(random: &mut Rng) -> Name {
    KEYS[random.usize(..KEYS.len())]
}
