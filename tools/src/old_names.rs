//! The released names of items that have been renamed. Each module of this crate re-exports its group.

use crate::lab::{Error, Lab};

pub(crate) mod root {
    pub use uo2cb_sys::exec_error as program;

    pub use crate::ShutdownHandle as Stopper;
}

#[doc(hidden)]
impl Lab {
    pub fn judge(&self) -> Result<(), Error> {
        self.check_rules()
    }

    pub fn lose(&self, node: u8, percent: f64) -> Result<(), Error> {
        self.loss(node, percent)
    }
}
