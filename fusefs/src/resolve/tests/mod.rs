//! Tests of the resolver with real calling processes.

mod credentials;
mod fixture;
mod kernel_comparison;
mod namespaces;
mod same_root;
