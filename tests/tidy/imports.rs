//! Finds the imports between the modules of some libraries, and the cycles between siblings at every depth.
//!
//! A module's imports include those of its descendants, and a re-exported item belongs to the module that
//! defines it. A parent and its own children are no cycle. Test code is ignored, and so are method calls,
//! which only the compiler can resolve. The sources must be formatted by rustfmt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The segments of a path. The path of a module starts with the name of its library.
type Path = Vec<String>;

/// One module's use of an item that another module defines.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Import {
    pub from: Path,
    pub to: Path,
    item: String,
}

impl Import {
    /// The siblings that contain the two modules, unless one module contains the other.
    fn siblings(&self) -> Option<(&[String], &[String])> {
        let depth = self.from.iter().zip(&self.to).position(|(from, to)| from != to)?;
        Some((&self.from[..=depth], &self.to[..=depth]))
    }
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {} ({})", self.from.join("::"), self.to.join("::"), self.item)
    }
}

/// The imports that lie on a cycle.
pub fn cyclic(imports: &BTreeSet<Import>) -> Vec<&Import> {
    let mut edges: BTreeMap<&[String], BTreeSet<&[String]>> = BTreeMap::new();
    for (from, to) in imports.iter().filter_map(Import::siblings) {
        edges.entry(from).or_default().insert(to);
    }
    let reaches = |start: &[String], goal: &[String]| {
        let mut visited: BTreeSet<&[String]> = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(module) = pending.pop() {
            let targets = edges.get(module).into_iter().flatten().copied();
            pending.extend(targets.filter(|to| visited.insert(to)));
        }
        visited.contains(goal)
    };
    imports.iter().filter(|import| import.siblings().is_some_and(|(from, to)| reaches(to, from))).collect()
}

/// The imports within and between libraries. `read` returns the text of a file, given its library's name and
/// its path below `src`.
pub fn of_libraries(names: &[&str], read: impl Fn(&str, &str) -> Option<String>) -> BTreeSet<Import> {
    let libraries = Libraries::read(names, read);
    let mut imports = BTreeSet::new();
    for (from, module) in &libraries.modules {
        for path in &module.paths {
            if let Some((to, item)) = libraries.resolve(from, path) {
                imports.insert(Import { from: from.clone(), to, item });
            }
        }
    }
    imports
}

struct Libraries {
    modules: BTreeMap<Path, Module>,
}

impl Libraries {
    fn read(names: &[&str], read: impl Fn(&str, &str) -> Option<String>) -> Self {
        let mut modules = BTreeMap::new();
        let mut pending: Vec<Path> = names.iter().map(|name| join(&[], name)).collect();
        while let Some(path) = pending.pop() {
            let stem = if path.len() == 1 { "lib".to_owned() } else { path[1..].join("/") };
            let text = read(&path[0], &format!("{stem}.rs"));
            let module = Module::parse(&text.unwrap_or_else(|| panic!("the module {stem} has no file")));
            pending.extend(module.children.iter().map(|child| join(&path, child)));
            modules.insert(path, module);
        }
        Self { modules }
    }

    /// The defining module and the name of the item that `path` denotes in the module `scope`. A name from
    /// any other crate belongs to the module that imports it.
    fn resolve(&self, scope: &[String], path: &[String]) -> Option<(Path, String)> {
        let Some((name, rest)) = path.split_first() else {
            return Some((scope.to_vec(), "self".to_owned()));
        };
        let module = &self.modules[scope];
        match name.as_str() {
            "crate" => return self.resolve(&scope[..1], rest),
            "self" => return self.resolve(scope, rest),
            "super" => return self.resolve(scope.split_last()?.1, rest),
            _ if module.children.contains(name) => return self.resolve(&join(scope, name), rest),
            _ if self.is_library(name) => return self.resolve(&path[..1], rest),
            _ => {}
        }
        let is_known = |path: &Path| module.is_internal(path) || self.is_library(&path[0]);
        if let Some(target) = module.aliases.get(name).filter(|target| is_known(target)) {
            return self.resolve(scope, &[target, rest].concat());
        }
        let globs = module.globs.iter().filter(|glob| is_known(glob) && !module.declares(name));
        let mut sources = globs.filter_map(|glob| self.resolve(scope, glob));
        match sources.find(|(source, _)| self.modules[source].declares(name)) {
            Some((source, _)) => self.resolve(&source, path),
            None => Some((scope.to_vec(), name.clone())),
        }
    }

    fn is_library(&self, name: &str) -> bool {
        self.modules.contains_key(&join(&[], name))
    }
}

fn join(path: &[String], name: &str) -> Path {
    [path, &[name.to_owned()]].concat()
}

#[derive(Default)]
struct Module {
    children: BTreeSet<String>,
    items: BTreeSet<String>,
    /// The names that `use` declarations bind, and their targets.
    aliases: BTreeMap<String, Path>,
    /// The modules imported with `*`.
    globs: Vec<Path>,
    /// Every path in the code that may lead to another module.
    paths: BTreeSet<Path>,
}

impl Module {
    fn parse(text: &str) -> Self {
        let mut module = Self::default();
        let tokens = tokens(text);
        let mut rest = &tokens[..];
        while let [_, after_first @ ..] = rest {
            rest = match rest {
                ["mod", name, ";", after @ ..] => {
                    module.children.insert((*name).to_owned());
                    after
                }
                ["struct" | "enum" | "trait" | "type" | "fn" | "const" | "static", name, ..] => {
                    module.items.insert((*name).to_owned());
                    after_first
                }
                ["use", after @ ..] => module.parse_use(Path::new(), after),
                [name, "::", ..] if is_name(name) => module.parse_path(rest),
                // A lone name in lower case is more likely a variable than an import.
                [name, ..] if name.starts_with(char::is_uppercase) => module.parse_path(rest),
                _ => after_first,
            };
        }
        module
    }

    /// Records the path at the start of `tokens`, and returns the tokens after it.
    fn parse_path<'a>(&mut self, mut tokens: &'a [&'a str]) -> &'a [&'a str] {
        let mut path = Path::new();
        while let [name, "::", after @ ..] = tokens {
            path.push((*name).to_owned());
            tokens = after;
        }
        self.paths.insert(join(&path, tokens[0]));
        &tokens[1..]
    }

    /// Records the `use` tree at the start of `tokens`, and returns the tokens after it.
    fn parse_use<'a>(&mut self, prefix: Path, tokens: &'a [&'a str]) -> &'a [&'a str] {
        match tokens {
            ["{", after @ ..] => {
                let mut rest = after;
                while rest[0] != "}" {
                    rest = self.parse_use(prefix.clone(), rest);
                    rest = rest.strip_prefix(&[","]).unwrap_or(rest);
                }
                &rest[1..]
            }
            ["*", after @ ..] => {
                self.paths.insert(prefix.clone());
                self.globs.push(prefix);
                after
            }
            [name, "::", after @ ..] => self.parse_use(join(&prefix, name), after),
            [name, "as", alias, after @ ..] | [name @ alias, after @ ..] => {
                let path = join(&prefix, name);
                let alias = match prefix.last() {
                    Some(module) if *alias == "self" => module.as_str(),
                    _ => *alias,
                };
                self.aliases.insert(alias.to_owned(), path.clone());
                self.paths.insert(path);
                after
            }
            [] => tokens,
        }
    }

    fn declares(&self, name: &str) -> bool {
        self.children.contains(name) || self.items.contains(name) || self.aliases.contains_key(name)
    }

    /// Whether a path in this module starts within the crate.
    fn is_internal(&self, path: &[String]) -> bool {
        ["crate", "self", "super"].contains(&path[0].as_str()) || self.children.contains(&path[0])
    }
}

/// Splits code into names and punctuation marks, without comments, literals and `#[cfg(test)]` items.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let before = &text[..text.len() - rest.len()];
        let length = ignored_length(before, rest).unwrap_or_else(|| {
            let name_length = rest.len() - rest.trim_start_matches(is_name_char).len();
            let length = if rest.starts_with("::") { 2 } else { name_length.max(first.len_utf8()) };
            tokens.push(&rest[..length]);
            length
        });
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The length of the comment, literal or test item at the start of `code`, which follows `before`.
fn ignored_length(before: &str, code: &str) -> Option<usize> {
    match code.as_bytes() {
        [b'/', b'/', ..] => code.lines().next().map(str::len),
        [b'\'', b'\\', _, b'\'', ..] => Some(4),
        [b'\'', _, b'\'', ..] => Some(3),
        [b'"', ..] if before.ends_with('#') => Some(code[1..].find("\"#")? + 3),
        [b'"', ..] if before.ends_with('r') => Some(code[1..].find('"')? + 2),
        [b'"', ..] => {
            let mut end = 1;
            while code.as_bytes()[end] != b'"' {
                end += if code.as_bytes()[end] == b'\\' { 2 } else { 1 };
            }
            Some(end + 1)
        }
        _ if code.starts_with("#[cfg(test)]") => {
            let indent = before.rsplit('\n').next()?;
            let ends_item = |line: &str| !line.starts_with(' ') && line.trim_end().ends_with([';', '}', ',']);
            let lines = code.split_inclusive('\n');
            let last = lines.clone().position(|line| line.strip_prefix(indent).is_some_and(ends_item))?;
            Some(lines.take(last + 1).map(str::len).sum())
        }
        _ => None,
    }
}

fn is_name(token: &str) -> bool {
    token.starts_with(is_name_char)
}

fn is_name_char(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether adding `code` to `file` closes a cycle, given that `a` imports `b`, and `b::x` imports `b::y`.
    fn has_cycle(file: &str, code: &str) -> bool {
        let files = BTreeMap::from([
            ("lib.rs", "mod a; mod b; mod c; pub use a::{inner::Item, Old as New, *}; struct Root;"),
            ("a.rs", "mod inner; use crate::b::B; pub struct Globbed;"),
            ("a/inner.rs", ""),
            ("b.rs", "mod x; mod y; use x::X; pub struct B;"),
            ("b/x.rs", "use super::y::Y;"),
            ("b/y.rs", ""),
            ("c.rs", "use crate::a::A;"),
        ]);
        let read = |_: &str, name: &str| {
            let added = if name == file { code } else { "" };
            files.get(name).map(|text| format!("{text}\n{added}\n"))
        };
        !cyclic(&of_libraries(&["one"], read)).is_empty()
    }

    #[test]
    fn cycles_are_found_through_every_kind_of_path() {
        assert!(has_cycle("b.rs", "fn f() { crate::a::g() }"));
        assert!(has_cycle("b.rs", "use crate::{\n    b::{y::{self, Y}},\n    a::Z,\n};"));
        assert!(has_cycle("b.rs", "use super::a::Z;"));
        assert!(has_cycle("b.rs", "use crate::c::C;"));
        assert!(has_cycle("b/y.rs", "use super::super::{Root, a};"));
    }

    #[test]
    fn re_exports_hide_no_cycle() {
        assert!(has_cycle("b.rs", "use crate::Item;"));
        assert!(has_cycle("b.rs", "use crate::New;"));
        assert!(has_cycle("b.rs", "use crate::Globbed;"));
    }

    #[test]
    fn cycles_are_found_at_every_depth() {
        assert!(has_cycle("b/y.rs", "use super::x::X;"));
        assert!(has_cycle("b/y.rs", "use crate::b::X;"));
        assert!(has_cycle("b/y.rs", "use super::*; fn f(_: X) {}"));
    }

    #[test]
    fn import_from_another_library_leads_to_the_defining_module() {
        let files = BTreeMap::from([
            (("one", "lib.rs"), "mod a; pub use a::Item;"),
            (("one", "a.rs"), "pub struct Item;"),
            (("two", "lib.rs"), "use one::Item;"),
        ]);
        let imports = of_libraries(&["one", "two"], |name, file| Some(files[&(name, file)].to_owned()));
        assert!(imports.iter().any(|import| import.to_string() == "two -> one::a (Item)"));
    }

    #[test]
    fn a_parent_and_its_children_are_no_cycle() {
        assert!(!has_cycle("b/x.rs", "use super::B;"));
        assert!(!has_cycle("b/y.rs", "use crate::{Root, b::a};"));
    }

    #[test]
    fn comments_literals_and_tests_are_skipped_exactly() {
        for skipped in [
            "/// See [`crate::a`].",
            r#"const S: (char, &str) = ('"', "\" crate::a // ");"#,
            r##"const S: [&str; 2] = [r"\", r#"" crate::a"#];"##,
            "#[cfg(test)]\nmod tests;",
            "#[cfg(test)]\nmod tests {\n    use x;\n    use crate::a::Z;\n}",
        ] {
            assert!(!has_cycle("b/y.rs", skipped), "{skipped}");
            assert!(has_cycle("b/y.rs", &format!("{skipped}\nuse crate::a::Z;")), "{skipped}");
        }
    }
}
