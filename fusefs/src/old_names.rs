//! The released names of items that have been renamed. Each module of this crate re-exports its group.

use uo2cb_core::Caller;

use crate::resolve::{Inside, Resolver, Unresolved};

pub(crate) mod root {
    pub use crate::{generated_file as text, resolve as caller, sysctl_overlay as apart};
    pub use uo2cb_sys::{
        hang_detection as patience, mountinfo as mounts, procfs, statx as look, which as programs,
    };
}

pub(crate) mod sysctl_overlay {
    pub use crate::sysctl_overlay::SysctlOverlay as Apart;
}

#[doc(hidden)]
impl Resolver {
    pub fn within(
        &self,
        caller: Caller,
        target: &[u8],
        inside: &dyn Inside,
    ) -> Option<Result<u64, Unresolved>> {
        self.resolve_in_mount(caller, target, inside)
    }

    pub fn everywhere(&self, caller: Caller, target: &[u8], inside: &dyn Inside) -> Result<u64, Unresolved> {
        self.resolve_blocking(caller, target, inside)
    }
}

/// Declares the old methods of `Service`, with the defaults that apply if neither name is implemented. The default of
/// each new method calls the old one.
macro_rules! service_defaults {
    () => {
        #[doc(hidden)]
        fn look(&self, _: View, _: &mut dyn FnMut(&Tree)) {
            panic!("a Service must implement with_tree");
        }

        #[doc(hidden)]
        fn traces(&self) -> bool {
            false
        }

        #[doc(hidden)]
        fn thread(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
            std::thread::Builder::new().name(name.into()).spawn(body)
        }
    };
}

pub(crate) use service_defaults;
