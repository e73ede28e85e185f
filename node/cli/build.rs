//! Embeds the Git commit and the optimization level in the binary, for `src/version.rs`.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=ANSER_COMMIT");
    // Only release builds track HEAD: in debug builds that would recompile the tests after every commit.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rerun-if-changed=../../.git/logs/HEAD");
    }
    let from_env = std::env::var("ANSER_COMMIT").ok();
    let commit = from_env.or_else(|| {
        let output = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    });
    println!("cargo::rustc-env=ANSER_COMMIT={}", commit.unwrap_or_else(|| "unknown".to_owned()));
    println!("cargo::rustc-env=ANSER_OPT_LEVEL={}", std::env::var("OPT_LEVEL").unwrap_or_default());
}
