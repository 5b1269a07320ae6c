//! Tests of the `uo2cb` command and library. They are modules of one executable, so that it is linked only
//! once.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

#[macro_use]
extern crate uo2cb_test_needs;

mod checks;
mod common;
mod integrations;
mod interface;
mod lab;
mod node;
mod sandbox;
