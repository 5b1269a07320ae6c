//! Tests of devices and I/O queues.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

#[macro_use]
extern crate uo2cb_test_needs;

mod common;
mod devices;
mod foreign_fd;
mod queues;
mod uring;
