//! Replacements for modprobe, rmmod, lsmod and modinfo. Requests for modules that the sandbox does not
//! emulate go to the host's programs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use uo2cb_sys::error::CommandError;

use super::Module;
use crate::paths::{MODULE_LIST, STATE};
use crate::support::host_programs::{host_program, run_host_program, write_output};

/// The plugin for userspace cluster stacks. The host may have it, but it would not work with the emulated modules.
const USER_STACK: &str = "ocfs2_stack_user";

/// The name of a module as the kernel spells it. Accepts file system aliases such as `fs-ocfs2`.
fn canonical(name: &str) -> String {
    name.strip_prefix("fs-").unwrap_or(name).trim_end_matches(".ko").replace('-', "_")
}

fn is_emulated(arg: &str) -> bool {
    let name = canonical(arg);
    name == USER_STACK || Module::find(&name).is_some()
}

fn find(name: &str) -> Result<&'static Module, CommandError> {
    Module::find(&canonical(name)).ok_or_else(|| {
        CommandError::new(format!("{name} is not available; uo2cb provides only the o2cb stack"))
    })
}

fn unsupported(option: &str) -> CommandError {
    CommandError::new(format!("the option {option} is not supported for the OCFS2 modules in the sandbox"))
}

/// Fails unless each of `options` is in the space-separated list `supported`.
fn check_options(options: &[String], supported: &str) -> Result<(), CommandError> {
    match options.iter().find(|option| !supported.split(' ').any(|known| known == *option)) {
        Some(option) => Err(unsupported(option)),
        None => Ok(()),
    }
}

/// Keeps other processes from loading or removing modules until the returned file is closed.
fn lock_modules() -> Result<File, CommandError> {
    let path = Path::new(STATE);
    let file = File::open(path).map_err(|error| CommandError::at(path, error))?;
    flock(&file, FlockOperation::LockExclusive).map_err(|errno| CommandError::at(path, errno))?;
    Ok(file)
}

/// Splits a command line into options and operands. Combined short options such as `-rs` are separated.
fn split(arguments: &[String]) -> (Vec<String>, Vec<&str>) {
    let mut options = Vec::new();
    let mut operands = Vec::new();
    for arg in arguments.iter().filter(|arg| *arg != "--") {
        match arg.strip_prefix('-') {
            Some(rest) if rest.starts_with('-') => options.push(arg.clone()),
            Some(letters) => options.extend(letters.chars().map(|letter| format!("-{letter}"))),
            None => operands.push(arg.as_str()),
        }
    }
    (options, operands)
}

/// Runs the host's `program` to load or remove real modules. The sandbox cannot change the kernel's modules,
/// so this succeeds only if there is nothing to do.
fn change_on_host(program: &str, arguments: impl Iterator<Item: AsRef<OsStr>>) -> Result<u8, CommandError> {
    match run_host_program(host_program(program)?.args(arguments))? {
        0 => Ok(0),
        code => Err(CommandError::with_status(
            code,
            "kernel modules cannot be loaded or removed in the sandbox; run this on the host",
        )),
    }
}

pub(crate) fn modprobe(arguments: &[String]) -> Result<u8, CommandError> {
    let (options, mut operands) = split(arguments);
    let has = |short: &str, long: &str| options.iter().any(|option| option == short || option == long);
    let remove = has("-r", "--remove");
    if !remove && !has("-a", "--all") {
        // Only the first operand names a module. The remaining operands are its parameters.
        operands.truncate(1);
    }

    let (emulated, others): (Vec<&str>, Vec<&str>) = operands.iter().partition(|arg| is_emulated(arg));
    if emulated.is_empty() {
        return change_on_host("modprobe", arguments.iter());
    }

    let supported = "-r --remove -a --all -n --dry-run --first-time -q --quiet -s --syslog -v --verbose \
                     -b --use-blacklist -f --force -i --ignore-install --ignore-remove";
    check_options(&options, supported)?;

    let lock = lock_modules()?;
    for arg in emulated {
        let module = find(arg)?;
        if module.is_loaded() != remove {
            if has("", "--first-time") {
                let state = if remove { "not" } else { "already" };
                return Err(CommandError::new(format!("module {} is {state} loaded", module.name)));
            }
            continue;
        }

        match (remove, has("-n", "--dry-run")) {
            (false, false) => module.load()?,
            (false, true) => {}
            (true, false) => module.remove_with_dependencies()?,
            (true, true) => module.check_unused()?,
        }
    }
    drop(lock);

    if others.is_empty() {
        return Ok(0);
    }
    change_on_host("modprobe", options.iter().map(String::as_str).chain(others))
}

pub(crate) fn rmmod(arguments: &[String]) -> Result<u8, CommandError> {
    let (options, operands) = split(arguments);
    let (emulated, others): (Vec<&str>, Vec<&str>) = operands.iter().partition(|arg| is_emulated(arg));
    if emulated.is_empty() {
        return change_on_host("rmmod", arguments.iter());
    }
    check_options(&options, "-f --force -s --syslog -v --verbose")?;

    // Like kmod's rmmod, continue with the next module after an error.
    let lock = lock_modules()?;
    let mut errors = Vec::new();
    for arg in emulated {
        let Some(module) = find(arg).ok().filter(|module| module.is_loaded()) else {
            errors.push(format!("module {arg} is not currently loaded"));
            continue;
        };
        if let Err(error) = module.remove() {
            errors.push(error.to_string());
        }
    }
    drop(lock);

    if !errors.is_empty() {
        return Err(CommandError::new(errors.join("; ")));
    }
    if others.is_empty() {
        return Ok(0);
    }
    change_on_host("rmmod", options.iter().map(String::as_str).chain(others))
}

/// Also works if /proc/modules is missing, as on a kernel without module support.
pub(crate) fn lsmod(arguments: &[String]) -> Result<u8, CommandError> {
    if !arguments.is_empty() {
        return Err(CommandError::new("takes no arguments"));
    }

    let list =
        fs::read_to_string(MODULE_LIST).map_err(|error| CommandError::at(Path::new(MODULE_LIST), error))?;
    let mut table = String::from("Module                  Size  Used by\n");
    for line in list.lines() {
        if let [name, size, count, holders, ..] = line.split(' ').collect::<Vec<_>>()[..] {
            let row = format!("{name:<19} {size:>8}  {count} {}", holders.trim_end_matches([',', '-']));
            table += row.trim_end();
            table.push('\n');
        }
    }
    write_output(&table)
}

pub(crate) fn modinfo(arguments: &[String]) -> Result<u8, CommandError> {
    if !arguments.iter().any(|arg| is_emulated(arg)) {
        return run_host_program(host_program("modinfo")?.args(arguments));
    }

    let mut field = None;
    let mut names = Vec::new();
    let mut args = arguments.iter().map(String::as_str);
    while let Some(arg) = args.next() {
        match arg {
            "-F" | "--field" => field = args.next(),
            "-n" | "--filename" => field = Some("filename"),
            "-d" | "--description" => field = Some("description"),
            _ if arg.starts_with("--field=") => field = arg.strip_prefix("--field="),
            _ if arg.starts_with('-') => return Err(unsupported(arg)),
            _ => names.push(arg),
        }
    }

    let mut status = 0;
    for name in names {
        if !is_emulated(name) {
            let option = field.into_iter().flat_map(|field| ["-F", field]);
            status = status.max(run_host_program(host_program("modinfo")?.args(option).arg(name))?);
            continue;
        }

        let module = find(name)?;
        for (key, value) in [
            ("filename", "(emulated by uo2cb)"),
            ("description", module.description),
            ("depends", &module.depends.join(",")),
            ("name", module.name),
        ] {
            match field {
                None => write_output(&format!("{:<16}{value}\n", format!("{key}:")))?,
                Some(field) if field == key => write_output(&format!("{value}\n"))?,
                Some(_) => 0,
            };
        }
    }
    Ok(status)
}
