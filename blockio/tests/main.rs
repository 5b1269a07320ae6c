//! Tests of devices and I/O queues.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod common;
mod devices;
mod foreign_fd;
mod queues;
mod uring;
