//! What all commands have in common: usage, output, the safety of users' files, and the manual.

mod cli_basics;
mod colors;
mod compat;
mod completions;
mod doc_commands;
mod doc_output;
mod escaping;
mod json_reference;
mod output_files;
mod tree_reference;
mod usage_tips;
mod user_files;
