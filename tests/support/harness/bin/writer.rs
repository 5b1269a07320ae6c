//! `writer write DIR NAME PAUSE` writes files to DIR, pausing PAUSE milliseconds between them, and prints the
//! number of each file once it is durable.
//!
//! `writer check DIR NAME LAST` verifies the files of the writer NAME. LAST is the last file number that this
//! writer printed.
//!
//! `writer append FILE NAME COUNT` appends COUNT lines to FILE under a lock, and prints each once it is durable.

use std::process::ExitCode;

fn main() -> ExitCode {
    match uo2cb_tests::fs_workload::main(std::env::args().skip(1)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("writer: {error}");
            ExitCode::FAILURE
        }
    }
}
