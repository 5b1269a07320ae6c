//! `oracle [--nvmet | --regions] [--seed N | LIST]...` runs operation lists on a real kernel and prints each
//! operation with its result. `--seed N` generates a random list. LIST is a file, or an `every-call-...` name
//! from `op_generator/every_call.rs`.

use std::process::ExitCode;

use uo2cb_tests::guest::{self, Error};
use uo2cb_tests::op_generator;
use uo2cb_tests::op_list::OpList;
use uo2cb_tests::oracle::{self, Tree};
use uo2cb_tests::starvation_monitor::Monitor;

fn main() -> ExitCode {
    match print() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("oracle: {error}");
            ExitCode::FAILURE
        }
    }
}

fn print() -> Result<(), Error> {
    let mut args = std::env::args().skip(1).peekable();
    let tree = match args.next_if(|arg| arg == "--nvmet" || arg == "--regions").as_deref() {
        Some("--nvmet") => Tree::Nvmet,
        Some(_) => Tree::Regions,
        None => Tree::O2cb,
    };

    let mut lists = Vec::new();
    while let Some(arg) = args.next() {
        lists.push(if arg == "--seed" {
            let seed = args.next().ok_or("--seed wants a number")?.parse()?;
            op_generator::list(seed, op_generator::LENGTH)
        } else {
            let every = op_generator::every_call(tree).into_iter().find(|list| list.name == arg);
            every.map_or_else(|| OpList::load(arg.as_ref()), Ok)?
        });
    }

    let series = guest::default_series();
    for (list, results) in lists.iter().zip(oracle::run_lists(&series, tree, &lists, &Monitor::default())?) {
        println!("# {}", list.name);
        for ((_, operation), result) in list.operations().zip(results) {
            println!("{operation:60} {result}");
        }
    }
    Ok(())
}
