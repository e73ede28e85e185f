//! Lua scripts on one key, in a sandbox.
