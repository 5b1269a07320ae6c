//! Tests `uo2cb run --vm` and `uo2cb lab up --vm` as an ordinary user. They run the host's programs on
//! unmodified kernels.

mod fixture;
mod kernel;
mod labs;
mod mock_qemu;
mod run;
mod ssh_replacement;
mod whole_chain;
