//! FFI bindings to Corosync's client libraries. They are loaded with dlopen(3), so Corosync is not a build
//! dependency.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::time::{Duration, Instant};

use uo2cb_sys::error::CommandError;

use crate::daemon_keepalive::BlockingCallGuard;

pub(super) const CS_OK: c_int = 1;
const CS_ERR_LIBRARY: c_int = 2;
pub(super) const CS_ERR_TRY_AGAIN: c_int = 6;
const CS_ERR_ACCESS: c_int = 11;
const CS_ERR_NOT_EXIST: c_int = 12;
const CS_ERR_NO_SPACE: c_int = 15;
/// How long a call is retried while Corosync is busy.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for a newly started Corosync to accept connections.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const CPG_MAX_NAME_LENGTH: usize = 128;

/// Corosync's `struct cpg_name`.
#[repr(C)]
pub(super) struct GroupName {
    pub(super) length: u32,
    pub(super) value: [u8; CPG_MAX_NAME_LENGTH],
}

/// Corosync's `struct cpg_address`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct GroupMember {
    pub(super) node: u32,
    pub(super) pid: u32,
    pub(super) reason: u32,
}

/// Corosync's `struct cpg_ring_id` and `struct quorum_ring_id`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct RingId {
    pub(super) node: u32,
    pub(super) seq: u64,
}

pub(super) type DeliverFn = extern "C" fn(u64, *const GroupName, u32, u32, *mut c_void, usize);
pub(super) type ConfChangeFn = extern "C" fn(
    u64,
    *const GroupName,
    *const GroupMember,
    usize,
    *const GroupMember,
    usize,
    *const GroupMember,
    usize,
);
pub(super) type TotemChangeFn = extern "C" fn(u64, RingId, u32, *const u32);
pub(super) type NodeChangeFn = extern "C" fn(u64, RingId, u32, *const u32, u32, *const u32, u32, *const u32);
pub(super) type QuorumChangeFn = extern "C" fn(u64, u32, RingId, u32, *const u32);

/// Corosync's `cpg_model_v1_data_t`.
#[repr(C)]
pub(super) struct CpgModel {
    pub(super) model: c_int,
    pub(super) deliver: Option<DeliverFn>,
    pub(super) change: Option<ConfChangeFn>,
    pub(super) totem: Option<TotemChangeFn>,
    pub(super) flags: u32,
}

/// Corosync's `quorum_model_v1_data_t`.
#[repr(C)]
pub(super) struct QuorumModel {
    pub(super) model: c_int,
    pub(super) quorum: Option<QuorumChangeFn>,
    pub(super) nodes: Option<NodeChangeFn>,
}

/// Defines a struct of function pointers for a shared library, and a `load` function that resolves them.
macro_rules! library {
    ($(#[$doc:meta])* $name:ident of $file:literal, $package:literal {
        $($function:ident = $symbol:literal ($($type:ty),*)),* $(,)?
    }) => {
        $(#[$doc])*
        pub(super) struct $name {
            $(pub(super) $function: unsafe extern "C" fn($($type),*) -> c_int),*
        }

        impl $name {
            /// The library is never unloaded.
            pub(super) fn load() -> Result<Self, CommandError> {
                let library = open_library($file, $package)?;
                Ok(Self {
                    $($function: {
                        let symbol = find_symbol(library, $symbol, $file)?;
                        // SAFETY: the library's header declares this symbol with this signature.
                        unsafe { std::mem::transmute::<*mut c_void, unsafe extern "C" fn($($type),*) -> c_int>(symbol) }
                    }),*
                })
            }
        }
    };
}

library! {
    Cpg of c"libcpg.so.4", "libcpg4" {
        initialize = c"cpg_model_initialize" (*mut u64, c_int, *mut CpgModel, *mut c_void),
        finalize = c"cpg_finalize" (u64),
        fd_get = c"cpg_fd_get" (u64, *mut c_int),
        dispatch = c"cpg_dispatch" (u64, c_int),
        join = c"cpg_join" (u64, *const GroupName),
        leave = c"cpg_leave" (u64, *const GroupName),
        local_get = c"cpg_local_get" (u64, *mut u32),
        send = c"cpg_mcast_joined" (u64, c_int, *const libc::iovec, u32),
    }
}

library! {
    Quorum of c"libquorum.so.5", "libquorum5" {
        initialize = c"quorum_model_initialize" (*mut u64, c_int, *mut QuorumModel, *mut u32, *mut c_void),
        finalize = c"quorum_finalize" (u64),
        fd_get = c"quorum_fd_get" (u64, *mut c_int),
        dispatch = c"quorum_dispatch" (u64, c_int),
        track = c"quorum_trackstart" (u64, u32),
    }
}

library! {
    Cmap of c"libcmap.so.4", "libcmap4" {
        initialize = c"cmap_initialize" (*mut u64),
        finalize = c"cmap_finalize" (u64),
        iter_init = c"cmap_iter_init" (u64, *const c_char, *mut u64),
        iter_next = c"cmap_iter_next" (u64, u64, *mut c_char, *mut usize, *mut c_int),
        iter_finalize = c"cmap_iter_finalize" (u64, u64),
        get_u32 = c"cmap_get_uint32" (u64, *const c_char, *mut u32),
        get_u8 = c"cmap_get_uint8" (u64, *const c_char, *mut u8),
        get_string = c"cmap_get_string" (u64, *const c_char, *mut *mut c_char),
    }
}

fn open_library(file: &CStr, package: &str) -> Result<*mut c_void, CommandError> {
    // SAFETY: the name is NUL-terminated, and the library's initializers have no preconditions.
    let library = unsafe { libc::dlopen(file.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
    if library.is_null() {
        let file = file.to_string_lossy();
        return Err(CommandError::new(format!(
            "cannot load {file}; install Corosync 3.1 or later (package {package})"
        )));
    }
    Ok(library)
}

fn find_symbol(library: *mut c_void, symbol: &CStr, file: &CStr) -> Result<*mut c_void, CommandError> {
    // SAFETY: the library handle is valid and is never closed.
    let found = unsafe { libc::dlsym(library, symbol.as_ptr()) };
    if found.is_null() {
        let symbol = symbol.to_string_lossy();
        let file = file.to_string_lossy();
        return Err(CommandError::new(format!(
            "{file} is too old (missing symbol {symbol}); install Corosync 3.1 or later"
        )));
    }
    Ok(found)
}

/// Retries while Corosync is busy or still starting.
pub(super) fn call_with_retry(service: &str, mut call: impl FnMut() -> c_int) -> Result<(), CommandError> {
    let start = Instant::now();
    let _guard = BlockingCallGuard::new();
    let error = loop {
        match call() {
            CS_OK => return Ok(()),
            CS_ERR_TRY_AGAIN if start.elapsed() < BUSY_TIMEOUT => {}
            CS_ERR_LIBRARY if start.elapsed() < STARTUP_TIMEOUT => {}
            error => break error,
        }
        std::thread::sleep(RETRY_INTERVAL);
    };

    Err(CommandError::new(match error {
        CS_ERR_ACCESS => access_denied_message(),
        CS_ERR_LIBRARY => "Corosync is not running or not ready on this node; start it first".into(),
        CS_ERR_TRY_AGAIN => "Corosync is busy (CS_ERR_TRY_AGAIN); check the cluster network".into(),
        CS_ERR_NOT_EXIST => "Corosync uses a different /dev/shm; run the bridge in the same container".into(),
        CS_ERR_NO_SPACE => "/dev/shm is full; each connection to Corosync needs about 3 MB".into(),
        other => format!("a call to the Corosync {service} service failed (error {other})"),
    }))
}

/// Corosync accepts a non-root user only if a `uidgid` entry lists the user's ID.
fn access_denied_message() -> String {
    let uid = rustix::process::geteuid().as_raw();
    format!(
        r"Corosync denies access to uid {uid}; to allow it, run as root: printf 'uidgid {{\n uid: {uid}\n}}\n' >/etc/corosync/uidgid.d/uo2cb; corosync-cfgtool -R"
    )
}
