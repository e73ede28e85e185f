//! Compiles and links the Lua interpreter, with the string hash of `string_hash.h`.
//!
//! Not the feature `vendored` of `mlua`, which cannot pass a header to the interpreter alone.

use std::env;
use std::error::Error;
use std::process::Command;

/// Set in the process that compiles.
const IS_CONFIGURED: &str = "ANSER_LUA_IS_CONFIGURED";

fn main() -> Result<(), Box<dyn Error>> {
    if env::var_os(IS_CONFIGURED).is_some() { compile() } else { run_configured() }
}

/// Runs this program again. `lua-src` takes compiler options only from the environment, and a process needs
/// `unsafe` to change its own.
fn run_configured() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=string_hash.h");
    let flags = format!("{} -DLUA_USER_H=<string_hash.h>", env::var("CFLAGS").unwrap_or_default());
    // Not an option in `CFLAGS`, which cannot hold a path with a space.
    let mut include_paths = vec![env::current_dir()?];
    include_paths.extend(env::var_os("CPATH").iter().flat_map(env::split_paths));
    let status = Command::new(env::current_exe()?)
        .env(IS_CONFIGURED, "1")
        .env("CFLAGS", flags)
        .env("CPATH", env::join_paths(include_paths)?)
        .status()?;
    if status.success() { Ok(()) } else { Err("the Lua interpreter did not compile".into()) }
}

fn compile() -> Result<(), Box<dyn Error>> {
    // A debug build would abort in Lua's API checks, which Lua's own `pcall` fails with many results. It uses
    // the spare slots of the stack.
    let artifacts = lua_src::Build::new().debug(false).try_build(lua_src::Lua51)?;
    println!("cargo::rustc-link-search=native={}", artifacts.lib_dir().display());
    for library in artifacts.libs() {
        // The linker reads this crate before `mlua`, and would drop the functions that it has not seen used.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
    Ok(())
}
