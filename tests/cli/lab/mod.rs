//! Tests of `uo2cb lab`: whole clusters on one host, with node failures and network partitions, as root and
//! as an ordinary user.

mod boot_files;
mod environment;
mod errors;
mod example_stacks;
mod exit_status;
mod fast_clock;
mod faults;
mod file_safety;
mod follow_logs;
mod impairment;
mod leaving;
mod lifecycle;
mod locks;
mod manual_faults;
mod network_interfaces;
mod node_commands;
mod node_identity;
mod node_lists;
mod node_processes;
mod observation_gap;
mod one_host;
mod pause;
mod resource_limits;
mod run_join;
mod service;
mod several_nodes;
mod stack_command;
mod stack_support;
mod timeline;
mod user_disks;
#[cfg(target_arch = "x86_64")]
mod vm;
