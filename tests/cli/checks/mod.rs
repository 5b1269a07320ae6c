//! The stack check, the Pacemaker check and `fail-each`.

mod check_pacemaker;
pub(crate) mod check_stack;
mod fail_each;
