//! Tests of the `uo2cb` command and library. They are modules of one executable, so that it is linked only
//! once and the mostly idle tests run in parallel.
#![allow(clippy::unwrap_used)]

mod call_faults;
mod check_pacemaker;
mod check_stack;
mod ci_examples;
mod cli_basics;
mod cluster_setup;
mod common;
mod completions;
mod consumers;
mod corosync;
mod custom_logger;
mod disk;
mod doc_commands;
mod dump;
mod escaping;
mod example_stacks;
mod fail_each;
mod fallback;
mod fast_clock;
mod json_reference;
mod lab;
mod log_limits;
mod memory_limits;
mod mount_points;
mod node_api;
mod ocf;
mod ocf_pacemaker;
mod old_names;
mod output_files;
mod package;
mod read_calls;
mod region_start;
mod run;
mod self_fencing;
mod signals;
mod statfs;
mod systemd;
mod timeline;
mod top;
mod tree_reference;
mod unresponsive;
mod vm;
mod wait;
mod wheel;
