//! Paths as people write them where no shell reads them: in files, and behind an `=` on the command line.
//!
//! Keeps: no folder is made that is called `~` or `$HOME`. Deliberately absent: other variables; in a file they are refused.

use std::path::{Component, Path, PathBuf};

/// How a path may begin that means one in the home folder.
const HOME: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// Where a path leads that stands in a file of `folder`.
pub fn locate(directory: &Path, path: &Path) -> Result<PathBuf, String> {
    let rest = within_home(path).unwrap_or(path).to_string_lossy().into_owned();
    if !directory.join(path).exists() && (rest.starts_with('~') || has_variable(&rest)) {
        let path = path.display();
        return Err(format!("{path}: only ~ and $HOME at its beginning are replaced; write the path out"));
    }
    lead(directory, path, std::env::home_dir())
}

/// Where a path leads that was typed: a shell has replaced all else.
pub fn locate_typed(path: PathBuf) -> Result<PathBuf, String> {
    lead(Path::new(""), &path, std::env::home_dir())
}

fn lead(directory: &Path, path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    if path.as_os_str().is_empty() {
        return Err("the path is empty".to_owned());
    }
    let literal = directory.join(path);
    match within_home(path) {
        // What is there under that very name is meant: a node's data may lie in it.
        Some(rest) if !literal.exists() => {
            let home = home.filter(|home| !home.as_os_str().is_empty());
            let home =
                home.ok_or_else(|| format!("{}: HOME is not set; write the path out", path.display()))?;
            Ok(home.join(rest))
        }
        Some(_) | None => Ok(literal),
    }
}

/// What follows the home folder, if a path begins with that.
fn within_home(path: &Path) -> Option<&Path> {
    let mut parts = path.components();
    match parts.next() {
        Some(Component::Normal(first)) if HOME.iter().any(|home| first == *home) => Some(parts.as_path()),
        _ => None,
    }
}

/// Whether a shell would put something else in.
fn has_variable(text: &str) -> bool {
    let mut after = text.split('$').skip(1);
    after.any(|rest| rest.starts_with(|first: char| first.is_ascii_alphabetic() || "_{".contains(first)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_directory_is_meant() {
        let lead =
            |path: &str| lead(Path::new("/etc/anser"), Path::new(path), Some(PathBuf::from("/home/ada")));
        for (path, expected) in [
            ("data", "/etc/anser/data"),
            ("/var/lib/anser", "/var/lib/anser"),
            ("~", "/home/ada"),
            ("~/anser", "/home/ada/anser"),
            ("$HOME/anser", "/home/ada/anser"),
            ("${HOME}/anser", "/home/ada/anser"),
            ("./~", "/etc/anser/~"),
        ] {
            assert_eq!(lead(path), Ok(PathBuf::from(expected)), "{path}");
        }
        assert!(lead("").is_err());
        assert!(super::lead(Path::new(""), Path::new("~/x"), None).unwrap_err().contains("HOME is not set"));
    }

    #[test]
    fn nothing_else_is_guessed() {
        let directory = Path::new("/nowhere");
        for path in ["~bob/anser", "$DATA/anser", "/data/${POD}", "~/$POD", "n-$HOSTNAME", "$HOMES/x"] {
            let error = locate(directory, Path::new(path)).unwrap_err();
            assert!(error.contains(path) && error.contains("write the path out"), "{error}");
        }
        assert_eq!(locate(directory, Path::new("a~b/c$/5$")), Ok(directory.join("a~b/c$/5$")));
        assert_eq!(locate_typed("a$b".into()), Ok("a$b".into()), "a shell has seen it");
    }

    #[test]
    fn a_directory_that_has_such_a_name_stays_in_use() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["~", "$DATA"] {
            let there = directory.path().join(name).join("n1");
            std::fs::create_dir_all(&there).unwrap();
            assert_eq!(locate(directory.path(), Path::new(&format!("{name}/n1"))), Ok(there));
        }
    }
}
