//! The lab of one run, as both checks use it: its commands, its journal, the stacks on its nodes, and its files.

pub(crate) mod artifact_paths;
pub(crate) mod error_extraction;
pub(crate) mod journal_writer;
pub(crate) mod lab_command;
