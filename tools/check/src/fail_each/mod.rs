//! The runs and the rules of `uo2cb fail-each`.

#![allow(missing_docs)]

pub mod trial;
pub mod verdict;
