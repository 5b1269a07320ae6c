//! Generates the code that checks `compat/rust-api.txt`. `compat/mod.rs` includes the result.

#[path = "compat/rust_api.rs"]
mod rust_api;

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const LISTING: &str = "compat/rust-api.txt";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={LISTING}");

    let listing =
        fs::read_to_string(LISTING).map_err(|error| format!("cannot read tests/{LISTING}: {error}"))?;
    let code = rust_api::generate(&listing).map_err(|error| format!("tests/{LISTING}:{error}"))?;
    fs::write(Path::new(&env::var("OUT_DIR")?).join("rust-api.txt.rs"), code)?;
    Ok(())
}
