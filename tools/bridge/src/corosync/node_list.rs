//! Reads Corosync's node list through cmap. Node names must match those in the configfs tree, but node
//! numbers may differ.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char};
use std::time::Duration;

use uo2cb_sys::error::CommandError;

use super::ffi::{CS_OK, Cmap, call_with_retry};
use crate::daemon_keepalive::BlockingCallGuard;

/// Includes the terminating NUL.
const KEY_BUFFER_SIZE: usize = 256;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct NodeList {
    names: BTreeMap<u32, String>,
    pub(crate) count: usize,
    /// With Corosync's `two_node` option, each of the two nodes stays quorate on its own.
    pub(crate) two_node: bool,
    /// The maximum time Corosync needs to form a new ring after a node failure: `token` plus `consensus`.
    pub(crate) ring_timeout: Duration,
}

impl NodeList {
    pub(crate) fn load() -> Result<Self, CommandError> {
        let mut nodes = Self::default();
        nodes.update()?;
        Ok(nodes)
    }

    pub(crate) fn update(&mut self) -> Result<(), CommandError> {
        let _guard = BlockingCallGuard::new();
        let mut handle = 0;
        let cmap = Cmap::load()?;
        // SAFETY: the pointer is to a live value.
        call_with_retry("cmap", || unsafe { (cmap.initialize)(&raw mut handle) })?;

        let keys = cmap.keys(handle);
        let mut two_node = 0;
        // SAFETY: the handle is open, the key is NUL-terminated, and the pointer is to a live integer.
        unsafe { (cmap.get_u8)(handle, c"runtime.votequorum.two_node".as_ptr(), &raw mut two_node) };

        let ids = keys.iter().filter(|key| key.to_bytes().ends_with(b".nodeid"));
        let ids: Vec<_> = ids.filter_map(|key| Some((key, cmap.get_u32(handle, key)?))).collect();

        let timeouts = [c"runtime.config.totem.token", c"runtime.config.totem.consensus"];
        let ring_timeout = timeouts.iter().filter_map(|key| cmap.get_u32(handle, key)).map(u64::from).sum();

        let name = |key: &CStr| {
            let key = key.to_str().ok()?.strip_suffix("nodeid")?;
            cmap.get_string(handle, &CString::new(format!("{key}name")).ok()?)
        };
        let names = ids.iter().filter_map(|(key, number)| Some((*number, name(key)?))).collect();
        let count = ids.len();

        // SAFETY: the handle is open, and not used after this.
        unsafe { (cmap.finalize)(handle) };

        if count == 0 {
            return Err(CommandError::new(
                "corosync.conf has no nodelist; the bridge needs it for the node names",
            ));
        }

        self.names = names;
        self.count = count;
        self.two_node = two_node != 0;
        self.ring_timeout = Duration::from_millis(ring_timeout);
        Ok(())
    }

    pub(crate) fn name(&self, node: u32) -> Option<&str> {
        self.names.get(&node).map(String::as_str)
    }

    pub(crate) fn named(&self) -> impl Iterator<Item = (u32, &str)> {
        self.names.iter().map(|(node, name)| (*node, name.as_str()))
    }

    pub(crate) fn node_id(&self, name: &str) -> Option<u32> {
        self.names.iter().find(|(_, known)| *known == name).map(|(number, _)| *number)
    }

    pub(crate) fn display_name(&self, node: u32) -> String {
        self.name(node).map_or_else(|| format!("node {node}"), str::to_owned)
    }
}

impl Cmap {
    fn keys(&self, handle: u64) -> Vec<CString> {
        let mut iter = 0;
        let mut keys = Vec::new();
        // SAFETY: the handle is open, and the prefix is NUL-terminated.
        let result = unsafe { (self.iter_init)(handle, c"nodelist.node.".as_ptr(), &raw mut iter) };
        if result != CS_OK {
            return keys;
        }

        let mut key = [0 as c_char; KEY_BUFFER_SIZE];
        let mut length = 0;
        let mut kind = 0;
        // SAFETY: the buffer has the size that the library requires for a key.
        while unsafe { (self.iter_next)(handle, iter, key.as_mut_ptr(), &raw mut length, &raw mut kind) }
            == CS_OK
        {
            // SAFETY: the library has written a NUL-terminated key.
            keys.push(unsafe { CStr::from_ptr(key.as_ptr()) }.to_owned());
        }

        // SAFETY: the iteration is open, and not used after this.
        unsafe { (self.iter_finalize)(handle, iter) };
        keys
    }

    fn get_u32(&self, handle: u64, key: &CStr) -> Option<u32> {
        let mut number = 0;
        // SAFETY: the handle is open, the key is NUL-terminated, and the pointer is to a live integer.
        let status = unsafe { (self.get_u32)(handle, key.as_ptr(), &raw mut number) };
        (status == CS_OK).then_some(number)
    }

    fn get_string(&self, handle: u64, key: &CStr) -> Option<String> {
        let mut text = std::ptr::null_mut();
        // SAFETY: the handle is open, the key is NUL-terminated, and the output pointer is to a live value.
        let status = unsafe { (self.get_string)(handle, key.as_ptr(), &raw mut text) };
        if status != CS_OK || text.is_null() {
            return None;
        }

        // SAFETY: the library returns a NUL-terminated string, which the caller owns.
        let owned = unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned();
        // SAFETY: the string was allocated with malloc(3) and is not used again.
        unsafe { libc::free(text.cast()) };
        Some(owned)
    }
}
