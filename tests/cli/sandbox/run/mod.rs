//! Tests of `uo2cb run`: what a command sees in the sandbox, how it exits, and that nothing is left behind.

mod ansible;
mod devices;
mod die_with_parent;
mod dlm;
mod exit_messages;
mod exit_status;
mod fixture;
mod groups;
mod heartbeat_task;
mod isolation;
mod kernel_modules;
mod kernel_paths;
mod kernel_settings;
mod kill_cleanup;
mod log_backpressure;
mod logging;
mod network;
mod ocfs2_tools;
mod partition_devices;
mod processes;
mod services;
mod sudo;
mod system_config;
mod terminal;
mod unusual_hosts;
mod working_directory;
