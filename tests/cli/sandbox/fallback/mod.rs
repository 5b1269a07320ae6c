//! Tests of the ptrace fallback. `commands` and `cleanup` force it, so they run on any host. In `restricted`, uo2cb
//! chooses the fallback by itself. `comparison` compares it with the sandbox.

mod cleanup;
mod commands;
mod comparison;
mod fixture;
mod restricted;
