//! Keeps the PIDs of parallel sandboxes apart, and below the host's limit.
//!
//! Sandboxes share /tmp, where programs name their files after their PIDs. But each PID namespace starts at 1.

use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use uo2cb_sys::procfs;

/// The kernel's `RESERVED_PIDS`, to which PIDs return when they wrap around.
const LOWEST: u64 = 300;
/// 2^64 divided by the golden ratio. Its multiples are spread evenly, with the widest gaps between successive ones.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

const PID_MAX: &str = "sys/kernel/pid_max";

fn read_pid_max(proc: &Path) -> Option<u64> {
    fs::read_to_string(proc.join(PID_MAX)).ok()?.trim().parse().ok()
}

/// The parent process must make the first call. Since Linux 6.14, each process reads the limit of its own PID
/// namespace, and a new namespace starts with the highest possible one.
pub(super) fn host_pid_max() -> Option<u64> {
    static LIMIT: OnceLock<Option<u64>> = OnceLock::new();
    *LIMIT.get_or_init(|| read_pid_max(Path::new("/proc")))
}

/// Makes the sandbox's PIDs wrap around at the host's limit. `proc` is a writable mount of the sandbox's /proc.
pub(crate) fn inherit_pid_max(proc: &Path) {
    // Older kernels have a single limit, so the values are equal and nothing is written.
    if let (Some(host), Some(own)) = (host_pid_max(), read_pid_max(proc)) {
        if host < own {
            let _ = fs::write(proc.join(PID_MAX), host.to_string());
        }
    }
}

/// The PID after which a sandbox's PIDs continue.
pub(crate) struct PidOffset(u64);

impl PidOffset {
    /// Derives the offset from the host's PID of the sandbox's parent process. Unlike a random number, that keeps
    /// sandboxes far apart if they are started together. Must be called in init, while /proc is still the host's.
    pub(crate) fn choose() -> Option<Self> {
        let (_, parent) = procfs::state_and_parent("/proc/self")?;
        Some(Self::spread(parent.try_into().ok()?, host_pid_max()?))
    }

    fn spread(pid: u64, pid_max: u64) -> Self {
        let fraction = pid.wrapping_mul(GOLDEN_RATIO) >> 32;
        Self(LOWEST + ((fraction * pid_max.saturating_sub(LOWEST)) >> 32))
    }

    /// `proc` is a writable mount of the sandbox's /proc.
    pub(crate) fn apply(&self, proc: &Path) {
        // A kernel without CONFIG_CHECKPOINT_RESTORE lacks this file.
        let _ = fs::write(proc.join("sys/kernel/ns_last_pid"), self.0.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sandboxes_that_start_together_are_far_apart() {
        let mut offsets: Vec<_> = (5000..5064).map(|pid| PidOffset::spread(pid, 32768).0).collect();
        offsets.sort_unstable();

        assert!(offsets.windows(2).all(|pair| pair[1] - pair[0] > 200), "{offsets:?}");
        assert!(offsets.iter().all(|offset| (LOWEST..32768).contains(offset)), "{offsets:?}");
    }
}
