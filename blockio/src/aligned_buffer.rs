//! Page-aligned buffers for direct I/O.

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::slice;

use rustix::io::Errno;

/// The alignment of every buffer. Buffer sizes are also multiples of it.
pub(crate) const ALIGN: usize = 4096;

/// A zero-initialized, page-aligned buffer.
pub struct AlignedBuf {
    start: NonNull<u8>,
    layout: Layout,
}

// SAFETY: the buffer owns its memory, like a `Box<[u8]>`, and the pointer is not shared.
unsafe impl Send for AlignedBuf {}
// SAFETY: a shared reference allows only reads.
unsafe impl Sync for AlignedBuf {}

impl AlignedBuf {
    /// Allocates `bytes` bytes, rounded up to whole pages and to at least one page.
    ///
    /// # Errors
    /// ENOMEM if the allocation fails.
    pub fn new(bytes: usize) -> Result<Self, Errno> {
        let bytes = bytes.max(1).checked_next_multiple_of(ALIGN).ok_or(Errno::NOMEM)?;
        let layout = Layout::from_size_align(bytes, ALIGN).map_err(|_| Errno::NOMEM)?;

        // SAFETY: the size of the layout is not zero.
        let start = unsafe { alloc_zeroed(layout) };
        Ok(Self { start: NonNull::new(start).ok_or(Errno::NOMEM)?, layout })
    }

    /// Returns a raw pointer to the bytes, for passing to the kernel. No reference to the bytes is created,
    /// so the kernel can have exclusive access during a request.
    pub(crate) fn start(&self) -> *mut u8 {
        self.start.as_ptr()
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `start` points to `layout.size()` initialized bytes until drop, and `&self` excludes
        // writers.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.layout.size()) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: `start` is valid as in `deref`, and `&mut self` guarantees exclusive access.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.layout.size()) }
    }
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        // SAFETY: `new` allocated the memory with this layout, and it is freed only once.
        unsafe { dealloc(self.start.as_ptr(), self.layout) }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuf({} bytes)", self.layout.size())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_zeroed_and_rounded_up_to_pages() {
        for (requested, allocated) in [(0, 4096), (1, 4096), (4096, 4096), (4097, 8192)] {
            let mut buf = AlignedBuf::new(requested).unwrap();
            assert_eq!((buf.len(), buf.as_ptr() as usize % ALIGN), (allocated, 0));
            assert!(buf.iter().all(|&byte| byte == 0));
            buf[allocated - 1] = 1;
        }
        assert_eq!(AlignedBuf::new(usize::MAX).unwrap_err(), Errno::NOMEM);
        assert_eq!(AlignedBuf::new(isize::MAX as usize - 8192).unwrap_err(), Errno::NOMEM);
    }
}
