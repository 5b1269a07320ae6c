//! Backward compatibility tests. The tests of the Rust and Python APIs are here. Those that run the command
//! are in `tools/tests/interface/compat`, where `RELEASED` lists the commits that count as releases.
//!
//! The output of each release is stored in a directory named after its commit, created by
//! `tests/compat/record COMMIT`. The same script updates `rust-api.txt` and `python-api.txt`, which cover all
//! releases. A release lacks each file that equals the previous release's.
//!
//! | Interface | Checked by | Releases |
//! |---|---|---|
//! | Commands, options and README examples | `command_options.rs`, from `options.txt` and `readme.txt` | All. README sections that use a lab are tested only in their current form |
//! | Exit statuses, output streams and JSON keys of commands | `command_output.rs`, from `answers.txt` | Since 5d85687 |
//! | Control socket requests, and the keys and types of all JSON | `json_keys.rs`, from `keys.txt` | All |
//! | Documented JSON keys | `json_keys.rs`, from `documented.txt` | Since 5d85687, the first to document them |
//! | Behavior of the Rust library | `library_541cf0a.rs`, `library_5d85687.rs` | 541cf0a and 5d85687 |
//! | Rust types with their fields, variants, traits and functions | The compiler. `rust_api.rs` generates the code from `rust-api.txt` | All |
//! | Python names and signatures, and pytest fixtures, markers and options | `python_api.rs` (host tier), from `python-api.txt` | Since b2185e8 |
//! | Hidden old names of commands, options, variables and rules | `tools/tests/interface/old_names.rs` | 40476f5 |
//! | Rust paths in `core` and `uo2cb-fusefs` that `rust-api.txt` lacks | `library_paths.rs` | Since 9f5bc3a |
//! | Implementations of `Method` | `core/tests/methods/released_methods.rs` | 6bc3b2f |
//! | Nodes that are running or were killed when the command is upgraded | `upgrade.rs` | 541cf0a. Later nodes are discovered like current ones |
//! | Heartbeat disks and files from `uo2cb format` | `file_formats.rs`, from `disk.txt` | All |
//! | An image's record of its slot size | `file_formats.rs`, from `disk-4096.txt` | e9ecbf8 |
//! | A volume's markers, and the kernel mirror's saved state | `mirror_formats.rs`, from `mirror.txt` | Since e9ecbf8 |
//! | JSON logs for `timeline`, and fence records | `file_formats.rs`, from `log.json` and `fence.json` | Since 5d85687, the first to write them |
//!
//! A compile error in line N of the generated `rust-api.txt.rs` means that line N of `rust-api.txt` no longer
//! holds. cargo-semver-checks cannot replace the listing: it does not see items that are re-exported from
//! another crate, which are most of the API of `uo2cb`.
//!
//! These changes are intentional:
//!
//! | No longer supported | Reason |
//! |---|---|
//! | `UpIn::region` as a name, and `watching.up[].region` with the disk heartbeat | A node is up across all regions, so the reported region was arbitrary |
//! | From 541cf0a: `Error::Mounted` with two fields; `Failure` without `Silent`; exhaustive patterns for `Status`, its members and `Found`; using a `Builder` or `ShutdownHandle` after a panic | 5d85687 had already changed these |
//! | `Refusal::MustNotBeZero`, `Refusal::OutOfRange` | Each was split into several variants, and a `match` on one would miss the others. `Refusal` may gain variants |
//! | Only events in `watch --json` | 5d85687 already printed log records between them |
//! | `DiskStatus::count` from 6a0bab8 | Code for 5d85687 that constructs or destructures a `DiskStatus` compiles only without this field, and code for 6a0bab8 only with it. 5d85687 promised its fields first. `uo2cb::protocol::Disk` has the same counters |
//! | `lab stop` fails for a stopped node | 6a0bab8 had already changed this |
//! | `lab check --dir` in the help | The option had no effect. It is still accepted |
//! | Empty standard error from `wait down` for a nonexistent region | A typo looked like success, so the command now warns. The exit status is still 0 |
//! | Empty standard error for a duration without a unit | `lab delay 100` silently meant seconds, so commands now warn |
//! | Human-readable text | It may change |

mod library_541cf0a;
mod library_5d85687;
mod library_paths;
mod mirror_formats;
mod python_api;
mod rust_api;

/// This module only has to compile.
#[allow(warnings, clippy::all)]
mod released_rust_api {
    include!(concat!(env!("OUT_DIR"), "/rust-api.txt.rs"));
}
