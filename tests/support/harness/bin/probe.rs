//! `probe ROOT < LIST` runs the operations of a list in a tree and prints one result per line. `probe --clean
//! ROOT` resets the tree to its freshly mounted state.

use std::process::ExitCode;

fn main() -> ExitCode {
    uo2cb_tests::probe::main(std::env::args_os().skip(1))
}
