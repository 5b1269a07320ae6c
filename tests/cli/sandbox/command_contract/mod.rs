//! Tests the promises of docs/reference/commands-on-a-node.md.

mod cases;
mod comparison;
mod differences;
mod fixture;
mod lab_commands;
mod launcher;
mod terminal;
mod wrappers;
