//! The results of programs on a server without limits. It shares no code with the store.

use super::programs::{Element, Name, Operation, Program, Protection, Statement};
use anser_resp::Frame;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const WRONG_TYPE: &str = "WRONGTYPE";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    String(Bytes),
    List(VecDeque<Bytes>),
}

pub(super) type Values = BTreeMap<Name, Value>;

/// The keys whose commands are left out. `None` stands for the scripts without a key.
pub(super) type Refused = BTreeSet<Option<Name>>;

/// The run of one program.
#[derive(Debug, Default)]
pub(super) struct ProgramRun {
    pub values: Values,
    pub messages: Vec<Bytes>,
    /// One per element, or `None` if it uses a refused key. An error has only its code.
    pub replies: Vec<Option<Frame>>,
    /// Whether it uses something that the gateway lacks, and may not catch the error.
    pub is_unsupported: bool,
    /// Whether a script uses a key that it has not declared.
    pub has_added_key: bool,
}

impl ProgramRun {
    pub(super) fn new(values: &Values, program: &Program, refused: &Refused) -> ProgramRun {
        let mut run = ProgramRun { values: values.clone(), ..ProgramRun::default() };
        let is_refused = |key: &Name| refused.contains(&Some(*key));
        for element in &program.elements {
            let reply = match *element {
                Element::Operation(Operation::GetTwo(first, second)) => {
                    let element = |key| match is_refused(&key) {
                        true => Frame::error("ERR"),
                        false => run.string(key).unwrap_or(None).map_or(Frame::Null, Frame::Bulk),
                    };
                    Some(Frame::Array([first, second].map(element).into()))
                }
                Element::Operation(operation) if operation.keys().iter().any(is_refused) => {
                    if let Operation::DeleteTwo(..) = operation {
                        run.values.retain(|key, _| is_refused(key) || !operation.keys().contains(key));
                    }
                    None
                }
                Element::Operation(operation) => Some(run.reply(operation)),
                Element::Script(key, _) if refused.contains(&key) => None,
                Element::Script(key, ref statements) => Some(run.script(key, statements)),
                Element::EmptyKey => {
                    run.is_unsupported = true;
                    Some(Frame::Null)
                }
            };
            run.replies.push(reply);
        }
        run
    }

    fn script(&mut self, key: Option<Name>, statements: &[Statement]) -> Frame {
        let mut replies = Vec::new();
        let mut has_written = false;
        for statement in statements {
            match *statement {
                Statement::Call(operation, protection) => {
                    self.has_added_key |= self.used_keys(operation).iter().any(|used| Some(*used) != key);
                    let reply = self.reply(operation);
                    if reply.is_error() && protection == Protection::None {
                        return reply;
                    }
                    has_written |= operation.is_write() && !reply.is_error();
                    replies.push(reply);
                }
                Statement::Raise => return Frame::error("RAISED"),
                Statement::MissingCommand(protection) | Statement::MissingLibrary(protection) => {
                    self.is_unsupported |= has_written || protection == Protection::None;
                }
                Statement::Spin | Statement::Hoard => {}
            }
        }
        Frame::Array(replies)
    }

    /// A move that finds no item does not use its destination.
    fn used_keys(&self, operation: Operation) -> Vec<Name> {
        match operation {
            Operation::Move(from, _) if !matches!(self.values.get(from), Some(Value::List(_))) => vec![from],
            _ => operation.keys(),
        }
    }

    fn reply(&mut self, operation: Operation) -> Frame {
        let reply = self.apply(operation).unwrap_or_else(Frame::error);
        self.values.retain(|_, value| *value != Value::List(VecDeque::new()));
        reply
    }

    fn apply(&mut self, operation: Operation) -> Result<Frame, &'static str> {
        let optional = |bytes: Option<Bytes>| bytes.map_or(Frame::Null, Frame::Bulk);
        Ok(match operation {
            Operation::Set(key, text) => {
                self.values.insert(key, Value::String(text.bytes()));
                Frame::OK
            }
            Operation::Append(key, text) => {
                let joined = [self.string(key)?.unwrap_or_default(), text.bytes()].concat();
                let length = joined.len();
                self.values.insert(key, Value::String(joined.into()));
                Frame::count(length)
            }
            Operation::Get(key) => optional(self.string(key)?),
            Operation::GetAndDelete(key) => {
                let old = self.string(key)?;
                self.values.remove(key);
                optional(old)
            }
            Operation::Delete(_) | Operation::DeleteTwo(..) => {
                Frame::count(operation.keys().iter().filter_map(|key| self.values.remove(key)).count())
            }
            Operation::Push(key, text) => {
                self.list(key)?.push_back(text.bytes());
                Frame::count(self.list(key)?.len())
            }
            Operation::Pop(key) => optional(self.list(key)?.pop_front()),
            Operation::Range(key) => Frame::Array(self.list(key)?.iter().cloned().map(Frame::Bulk).collect()),
            Operation::Move(from, to) => {
                let Some(item) = self.list(from)?.front().cloned() else { return Ok(Frame::Null) };
                self.list(to)?.push_back(item);
                optional(self.list(from)?.pop_front())
            }
            Operation::GetTwo(first, second) => {
                Frame::Array([first, second].map(|key| optional(self.string(key).unwrap_or(None))).into())
            }
            Operation::Publish(text) => {
                self.messages.push(text.bytes());
                Frame::Integer(0)
            }
        })
    }

    fn string(&self, key: Name) -> Result<Option<Bytes>, &'static str> {
        match self.values.get(key) {
            None => Ok(None),
            Some(Value::String(bytes)) => Ok(Some(bytes.clone())),
            Some(Value::List(_)) => Err(WRONG_TYPE),
        }
    }

    fn list(&mut self, key: Name) -> Result<&mut VecDeque<Bytes>, &'static str> {
        match self.values.entry(key).or_insert(Value::List(VecDeque::new())) {
            Value::List(items) => Ok(items),
            Value::String(_) => Err(WRONG_TYPE),
        }
    }
}
