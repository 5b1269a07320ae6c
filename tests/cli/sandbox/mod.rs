//! Commands on a node: `uo2cb run`, the ptrace fallback, and the hosts that need it.

mod command_contract;
mod containers;
mod fallback;
mod old_kernels;
mod oracles;
mod run;
mod statfs;
