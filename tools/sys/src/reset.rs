//! The ways in which a program resets its host, and the pipe through which a lab node reports them.
//!
//! The pipe takes the same text as [`SYSRQ_TRIGGER`]. Its reader kills the node.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The file that takes SysRq commands.
pub const SYSRQ_TRIGGER: &str = "/proc/sysrq-trigger";

/// Whether reboot(2) with these arguments stops the host.
pub fn is_reset_call(arguments: &[u64]) -> bool {
    use libc::{
        LINUX_REBOOT_CMD_HALT, LINUX_REBOOT_CMD_POWER_OFF, LINUX_REBOOT_CMD_RESTART,
        LINUX_REBOOT_CMD_RESTART2, LINUX_REBOOT_MAGIC1, LINUX_REBOOT_MAGIC2, LINUX_REBOOT_MAGIC2A,
        LINUX_REBOOT_MAGIC2B, LINUX_REBOOT_MAGIC2C,
    };
    let [first, second, command, ..] = *arguments else { return false };

    first as i32 == LINUX_REBOOT_MAGIC1
        && [LINUX_REBOOT_MAGIC2, LINUX_REBOOT_MAGIC2A, LINUX_REBOOT_MAGIC2B, LINUX_REBOOT_MAGIC2C]
            .contains(&(second as i32))
        && [
            LINUX_REBOOT_CMD_RESTART,
            LINUX_REBOOT_CMD_RESTART2,
            LINUX_REBOOT_CMD_HALT,
            LINUX_REBOOT_CMD_POWER_OFF,
        ]
        .contains(&(command as i32))
}

/// Whether a write of `text` to [`SYSRQ_TRIGGER`] stops the host: it reboots, crashes or powers off.
pub fn is_reset_command(text: &[u8]) -> bool {
    // After an underscore, each character is a command.
    let commands = text.strip_prefix(b"_").unwrap_or(&text[..text.len().min(1)]);
    commands.iter().any(|command| b"bco".contains(command))
}

/// Asks the reader of `pipe` to reset the node.
pub fn request(pipe: &Path) -> io::Result<()> {
    File::options().write(true).open(pipe)?.write_all(b"\nb\n")
}
