//! Expands the home directory in paths that no shell has processed: in files, and after `=` on the command
//! line.
//!
//! Invariant: no directory named `~` or `$HOME` is created. Deliberately absent: other variables, which are
//! rejected in files.

use std::path::{Component, Path, PathBuf};

/// The first components that stand for the home directory.
const HOME: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// Resolves a path from a file in `directory`. Fails if it is empty, or needs an unsupported expansion.
pub fn locate(directory: &Path, path: &Path) -> Result<PathBuf, String> {
    let rest = within_home(path).unwrap_or(path).to_string_lossy().into_owned();
    if !directory.join(path).exists() && (rest.starts_with('~') || has_variable(&rest)) {
        let path = path.display();
        return Err(format!("{path}: only a leading ~ or $HOME is expanded; write the full path"));
    }
    resolve(directory, path, std::env::home_dir())
}

/// Resolves a command-line path, in which the shell has already expanded all other variables.
pub fn locate_argument(path: PathBuf) -> Result<PathBuf, String> {
    resolve(Path::new(""), &path, std::env::home_dir())
}

fn resolve(directory: &Path, path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    if path.as_os_str().is_empty() {
        return Err("the path is empty".to_owned());
    }
    let literal = directory.join(path);
    match within_home(path) {
        // An existing literal path takes precedence, since it may hold a node's data.
        Some(rest) if !literal.exists() => {
            let home = home.filter(|home| !home.as_os_str().is_empty());
            let home =
                home.ok_or_else(|| format!("{}: HOME is not set; write the full path", path.display()))?;
            Ok(home.join(rest))
        }
        Some(_) | None => Ok(literal),
    }
}

/// The rest of a path that starts with the home directory.
fn within_home(path: &Path) -> Option<&Path> {
    let mut parts = path.components();
    match parts.next() {
        Some(Component::Normal(first)) if HOME.iter().any(|home| first == *home) => Some(parts.as_path()),
        _ => None,
    }
}

/// Whether `text` contains a shell variable.
fn has_variable(text: &str) -> bool {
    let mut after = text.split('$').skip(1);
    after.any(|rest| rest.starts_with(|first: char| first.is_ascii_alphabetic() || "_{".contains(first)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_directory_is_expanded() {
        let resolve =
            |path: &str| resolve(Path::new("/etc/anser"), Path::new(path), Some(PathBuf::from("/home/ada")));
        for (path, expected) in [
            ("data", "/etc/anser/data"),
            ("/var/lib/anser", "/var/lib/anser"),
            ("~", "/home/ada"),
            ("~/anser", "/home/ada/anser"),
            ("$HOME/anser", "/home/ada/anser"),
            ("${HOME}/anser", "/home/ada/anser"),
            ("./~", "/etc/anser/~"),
        ] {
            assert_eq!(resolve(path), Ok(PathBuf::from(expected)), "{path}");
        }
        assert!(resolve("").is_err());
        assert!(
            super::resolve(Path::new(""), Path::new("~/x"), None).unwrap_err().contains("HOME is not set")
        );
    }

    #[test]
    fn other_expansions_are_rejected() {
        let directory = Path::new("/nowhere");
        for path in ["~bob/anser", "$DATA/anser", "/data/${POD}", "~/$POD", "n-$HOSTNAME", "$HOMES/x"] {
            let error = locate(directory, Path::new(path)).unwrap_err();
            assert!(error.contains(path) && error.contains("write the full path"), "{error}");
        }
        assert_eq!(locate(directory, Path::new("a~b/c$/5$")), Ok(directory.join("a~b/c$/5$")));
        assert_eq!(locate_argument("a$b".into()), Ok("a$b".into()), "the shell has already expanded it");
    }

    #[test]
    fn existing_literal_path_takes_precedence() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["~", "$DATA"] {
            let there = directory.path().join(name).join("n1");
            std::fs::create_dir_all(&there).unwrap();
            assert_eq!(locate(directory.path(), Path::new(&format!("{name}/n1"))), Ok(there));
        }
    }
}
