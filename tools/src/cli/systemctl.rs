//! The command line of the `systemctl` replacement in the sandbox.

use clap::Parser;
use uo2cb_sandbox::SystemctlOptions;

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, args_override_self = true)]
struct Options {
    #[arg(default_value = "list-units")]
    command: String,
    units: Vec<String>,
    #[arg(short, long)]
    quiet: bool,
    #[arg(long)]
    now: bool,
    #[arg(short, long, value_delimiter = ',')]
    property: Vec<String>,
    #[arg(short = 'P', value_delimiter = ',')]
    value_of: Vec<String>,
    #[arg(long)]
    value: bool,
    #[arg(short, long = "type", value_delimiter = ',')]
    types: Vec<String>,
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(long)]
    failed: bool,
    #[arg(short, long)]
    all: bool,
    #[arg(long)]
    no_legend: bool,
    /// Options that make no difference here.
    #[arg(short = 'l', long = "full", short_alias = 'f', aliases = [
        "force", "no-pager", "no-block", "no-ask-password", "no-reload", "plain", "system", "wait",
    ])]
    _ignored: bool,
    #[arg(short = 'n', long = "lines")]
    _lines: Option<String>,
}

pub(super) fn parse(arguments: &[String]) -> Option<SystemctlOptions> {
    let options = Options::try_parse_from(arguments).ok()?;
    Some(SystemctlOptions {
        command: options.command,
        units: options.units,
        quiet: options.quiet,
        now: options.now,
        property: options.property,
        value_of: options.value_of,
        value: options.value,
        types: options.types,
        state: options.state,
        failed: options.failed,
        all: options.all,
        no_legend: options.no_legend,
    })
}
