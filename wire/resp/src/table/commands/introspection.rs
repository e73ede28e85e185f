//! The replies of `COMMAND`, and the `HELP` subcommands. Refused commands are not listed.

use super::GROUPS;
use crate::action::Action;
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::parse::{Parsed, Request, is};
use crate::pattern::Pattern;
use crate::table::role::KeyAccess;
use crate::table::spec::{CommandClass, CommandFamily, KeyPositions, Spec};
use crate::table::{find, specs};
use std::sync::LazyLock;

/// The most names in one `COMMAND INFO` or `COMMAND DOCS`, whose reply is far larger than the request.
const NAMES_MAX: usize = 1024;

/// A command, a subcommand, or a name that only has subcommands.
struct Described {
    name: &'static str,
    group: &'static CommandFamily,
    spec: Option<&'static Spec>,
}

static DESCRIBED: LazyLock<Vec<Described>> = LazyLock::new(|| {
    let mut all: Vec<Described> = Vec::new();
    for group in GROUPS {
        for spec in group.specs {
            let container = spec.container().filter(|name| all.iter().all(|other| other.name != *name));
            all.extend(container.map(|name| Described { name, group, spec: None }));
            all.push(Described { name: spec.name, group, spec: Some(spec) });
        }
    }
    all
});

fn top_level() -> impl Iterator<Item = &'static Described> {
    DESCRIBED.iter().filter(|command| !command.name.contains('|'))
}

/// The commands that a request names, or all if it names none.
fn requested(request: &Request) -> Result<Vec<Option<&'static Described>>, Frame> {
    match request.rest(2) {
        [] => Ok(top_level().map(Some).collect()),
        names if names.len() > NAMES_MAX => {
            Err(errors::limit(format_args!("too many names; the limit is {NAMES_MAX}")))
        }
        names => {
            Ok(names.iter().map(|name| DESCRIBED.iter().find(|command| is(name, command.name))).collect())
        }
    }
}

pub(super) fn count(_: &Request) -> Parsed {
    Ok(Action::Reply(Frame::count(top_level().count())))
}

pub(super) fn info(request: &Request) -> Parsed {
    let infos = requested(request)?.into_iter().map(|command| command.map_or(Frame::Null, Described::info));
    Ok(Action::Reply(Frame::Array(infos.collect())))
}

pub(super) fn docs(request: &Request) -> Parsed {
    Ok(Action::Reply(Frame::Map(requested(request)?.into_iter().flatten().map(Described::docs).collect())))
}

pub(super) fn list(request: &Request) -> Parsed {
    let names = |filter: &dyn Fn(&Described) -> bool| {
        let listed = DESCRIBED.iter().filter(|command| filter(command));
        Ok(Action::Reply(Frame::Array(listed.map(|command| Frame::bulk(command.name)).collect())))
    };
    match request.rest(2) {
        [] => names(&|_| true),
        [option, filter, value] if is(option, "filterby") && is(filter, "pattern") => {
            let pattern = Pattern::new(&value.to_ascii_lowercase())?;
            names(&|command| pattern.matches(command.name.as_bytes()))
        }
        [option, filter, value] if is(option, "filterby") && is(filter, "aclcat") => {
            names(&|command| command.categories().any(|category| is(value, category.trim_start_matches('@'))))
        }
        [option, filter, _] if is(option, "filterby") && is(filter, "module") => names(&|_| false),
        _ => Err(errors::syntax()),
    }
}

pub(super) fn keys(request: &Request) -> Parsed {
    let arguments = request.rest(2);
    let spec = find(arguments).map_err(|_| error("Invalid command specified"))?;
    if spec.keys == KeyPositions::None {
        return Err(error("The command has no key arguments"));
    }
    if !spec.accepts(arguments.len()) {
        return Err(error("Invalid number of arguments specified for command"));
    }
    // Only the keys of scripts are optional.
    let keys =
        spec.keys.of(arguments).filter(|keys| !keys.is_empty() || spec.properties.access == KeyAccess::None);
    let keys = keys.ok_or_else(|| error("Invalid arguments specified for command"))?;
    Ok(Action::Reply(Frame::Array(keys.into_iter().map(Frame::Bulk).collect())))
}

pub(super) fn help(request: &Request) -> Parsed {
    let container = request.name.strip_suffix("|help");
    let names = specs().filter(|spec| spec.container() == container).map(|spec| display_name(spec.name));
    let lines = [Frame::status("Supported subcommands:")]
        .into_iter()
        .chain(names.map(|name| Frame::Simple(name.into())));
    Ok(Action::Reply(Frame::Array(lines.collect())))
}

/// A name as a user types it, such as `CLIENT ID`.
pub(crate) fn display_name(name: &str) -> String {
    name.to_ascii_uppercase().replace('|', " ")
}

impl Described {
    fn subcommands(&self) -> impl Iterator<Item = &'static Described> {
        DESCRIBED.iter().filter(|other| other.spec.and_then(Spec::container) == Some(self.name))
    }

    fn categories(&self) -> impl Iterator<Item = &'static str> {
        let has = |test: fn(&Spec) -> bool| self.spec.is_some_and(test);
        let categories = [
            ("@read", has(Spec::is_read)),
            ("@write", has(Spec::is_write)),
            (self.group.category, true),
            ("@blocking", has(|spec| spec.properties.is_blocking)),
        ];
        categories.into_iter().filter_map(|(name, applies)| applies.then_some(name))
    }

    fn info(&self) -> Frame {
        let keys = self.spec.map_or(KeyPositions::None, |spec| spec.keys);
        let has = |test: fn(&Spec) -> bool| self.spec.is_some_and(test);
        let flags = [
            ("write", has(Spec::is_write)),
            ("readonly", has(Spec::is_read)),
            ("noscript", has(|spec| !spec.is_allowed_in_script())),
            ("blocking", has(|spec| spec.properties.is_blocking)),
            ("no_auth", has(Spec::is_allowed_before_login)),
            (
                "movablekeys",
                matches!(
                    keys,
                    KeyPositions::Counted(_) | KeyPositions::OneThenCounted | KeyPositions::AfterStreams(_)
                ),
            ),
        ];
        let (first, last, step) = match keys {
            KeyPositions::Range { last, step } => (1, last, step),
            KeyPositions::Second => (2, 2, 1),
            KeyPositions::OneThenCounted => (1, 1, 1),
            KeyPositions::None | KeyPositions::Counted(_) | KeyPositions::AfterStreams(_) => (0, 0, 0),
        };
        let tips = Frame::Set(Vec::new());
        Frame::Array(vec![
            Frame::bulk(self.name),
            Frame::Integer(self.spec.map_or(-2, |spec| spec.arity.into())),
            Frame::Set(flags.into_iter().filter(|flag| flag.1).map(|flag| Frame::status(flag.0)).collect()),
            Frame::Integer(first),
            Frame::Integer(last.into()),
            Frame::Integer(step.into()),
            Frame::Set(self.categories().map(Frame::status).collect()),
            tips,
            // Not a set, since its elements are maps, which some clients cannot hash.
            Frame::Array(
                self.spec.map_or_else(Vec::new, |spec| key_specifications(spec.keys, spec.properties.access)),
            ),
            Frame::Array(self.subcommands().map(Described::info).collect()),
        ])
    }

    fn docs(&self) -> (Frame, Frame) {
        const NEEDS: &str = "a linearizable keyspace, or `[redis] conditional = \"best_effort\"`";
        let summary = match self.spec.map_or(CommandClass::Merged, |spec| spec.class) {
            CommandClass::Merged => "Works in every keyspace.".to_owned(),
            CommandClass::Transactional => "Needs a linearizable keyspace.".to_owned(),
            CommandClass::Conditional => format!("Needs {NEEDS}."),
            CommandClass::ConditionalIf(case) => format!("Conditional {case}: it then needs {NEEDS}."),
        };
        let subcommands: Vec<_> = self.subcommands().map(Described::docs).collect();
        let subcommands = (!subcommands.is_empty()).then_some(("subcommands", Frame::Map(subcommands)));
        let fields = [("summary", Frame::bulk(summary)), ("group", Frame::bulk(self.group.name))];
        (Frame::bulk(self.name), Frame::fields(fields.into_iter().chain(subcommands)))
    }
}

/// The positions of the keys in the notation of Redis 7.
fn key_specifications(keys: KeyPositions, access: KeyAccess) -> Vec<Frame> {
    let step = |kind: &'static str, numbers: &[(&'static str, i64)]| {
        let numbers = Frame::fields(numbers.iter().map(|(name, number)| (*name, Frame::Integer(*number))));
        Frame::fields([("type", Frame::bulk(kind)), ("spec", numbers)])
    };
    let (index, find_keys) = match keys {
        KeyPositions::None => return Vec::new(),
        KeyPositions::OneThenCounted => {
            return [
                key_specifications(KeyPositions::ONE, access),
                key_specifications(KeyPositions::Counted(2), KeyAccess::Read),
            ]
            .concat();
        }
        KeyPositions::Range { last, step: stride } => {
            // Counted from the first key, unless it is negative.
            let last = if last > 0 { last - 1 } else { last };
            (1, step("range", &[("lastkey", last.into()), ("keystep", stride.into()), ("limit", 0)]))
        }
        KeyPositions::Second => (2, step("range", &[("lastkey", 0), ("keystep", 1), ("limit", 0)])),
        KeyPositions::AfterStreams(start) => {
            (start, step("range", &[("lastkey", -1), ("keystep", 1), ("limit", 2)]))
        }
        KeyPositions::Counted(position) => {
            (position, step("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)]))
        }
    };
    let begin_search = if matches!(keys, KeyPositions::AfterStreams(_)) {
        let spec = Frame::fields([("keyword", Frame::bulk("STREAMS")), ("startfrom", Frame::count(index))]);
        Frame::fields([("type", Frame::bulk("keyword")), ("spec", spec)])
    } else {
        step("index", &[("index", index.into())])
    };
    let access = Frame::status(if access == KeyAccess::Read { "RO" } else { "RW" });
    vec![Frame::fields([
        ("flags", Frame::Set(vec![access])),
        ("begin_search", begin_search),
        ("find_keys", find_keys),
    ])]
}
