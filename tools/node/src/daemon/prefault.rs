//! Prefaults and locks memory, because a page fault under the monitor's lock would delay every heartbeat.

use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::procfs::{field, read_text};

/// Bytes that the heap keeps in reserve, and by which it grows.
const HEAP_RESERVE_BYTES: libc::c_int = 1 << 20;

/// The memory that a node may need after startup for clients, devices, their threads and growing tables.
const HEADROOM_BYTES: usize = 8 << 20;

/// Whether enough memory is available for a node's later needs. After startup, a failed allocation would
/// terminate the process.
pub(crate) fn has_headroom() -> bool {
    Vec::<u8>::new().try_reserve_exact(HEADROOM_BYTES).is_ok()
}

/// Tunes malloc to keep the heap small. The heap keeps only `HEAP_RESERVE_BYTES` of spare memory when it
/// grows or shrinks.
///
/// All threads share one arena, because each further arena would take 64 MiB of address space. The threads
/// rarely allocate at the same time.
pub(crate) fn tune_allocator() {
    for (parameter, value) in [
        (libc::M_ARENA_MAX, 1),
        (libc::M_TOP_PAD, HEAP_RESERVE_BYTES),
        (libc::M_TRIM_THRESHOLD, 2 * HEAP_RESERVE_BYTES),
    ] {
        // SAFETY: mallopt(3) takes no pointers, and no other thread exists yet.
        unsafe { libc::mallopt(parameter, value) };
    }
    // Touch part of the reserve. The heap keeps these pages after they are freed.
    drop(std::hint::black_box(vec![1u8; HEAP_RESERVE_BYTES as usize / 2]));
}

/// Locks each page of this process in memory, now and in the future, as soon as the page is touched.
/// Untouched pages, such as the rest of a stack, stay unlocked. The executable is read in completely, because
/// its disk may hang later.
pub(crate) fn lock() -> Result<(), String> {
    // Lock memory only if the process is exempt from `RLIMIT_MEMLOCK`, because the limit could make later
    // allocations fail. Skip `is_exempt` if the process already exceeds the limit. The mlockall(2) below then
    // succeeds only for an exempt process.
    if let Some(limit) = getrlimit(Resource::Memlock).current {
        if address_space_size().is_none_or(|size| size <= limit) && !is_exempt() {
            return Err(format!("RLIMIT_MEMLOCK is {} KiB", limit / 1024));
        }
    }
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)
        .map_err(|errno| strip_errno(&errno.into()))?;
    lock_mapped_files();
    Ok(())
}

/// Whether this process is exempt from `RLIMIT_MEMLOCK`. Checking capabilities is not enough, because root in
/// a container has `CAP_IPC_LOCK` but is not exempt. Instead, this function temporarily sets the limit to
/// zero and tries to lock memory. Only an exempt process succeeds.
fn is_exempt() -> bool {
    let before = getrlimit(Resource::Memlock);
    let none = Rlimit { current: Some(0), maximum: before.maximum };
    if setrlimit(Resource::Memlock, none).is_err() {
        return false;
    }
    let exempt = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT).is_ok();
    // A soft limit can always be raised again to what it was.
    let _ = setrlimit(Resource::Memlock, before);
    exempt
}

/// Reads in all mapped files (the program and its libraries), and locks them in memory.
fn lock_mapped_files() {
    let maps = read_text("/proc/self/maps").unwrap_or_default();
    for line in maps.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (Some(range), Some(permissions), Some(path)) = (fields.next(), fields.next(), fields.nth(3))
        else {
            continue;
        };
        let Some((from, to)) = range.split_once('-') else { continue };
        let (Ok(from), Ok(to)) = (usize::from_str_radix(from, 16), usize::from_str_radix(to, 16)) else {
            continue;
        };
        if path.starts_with('/') && permissions.starts_with('r') {
            // SAFETY: mlock(2) does not change the contents of memory. If the mapping has been removed in the
            // meantime, the call fails harmlessly.
            let _ = unsafe { libc::mlock(from as *const libc::c_void, to - from) };
        }
    }
}

/// Bytes of address space in use.
fn address_space_size() -> Option<u64> {
    let status = read_text("/proc/self/status").ok()?;
    let kib: u64 = field(&status, "VmSize")?.strip_suffix(" kB")?.parse().ok()?;
    Some(kib.saturating_mul(1024))
}
