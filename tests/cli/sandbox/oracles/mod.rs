//! Compares the sandbox and the fallback with references that are independent of uo2cb: the host, and a loop device.
//! `differences.txt` lists the accepted differences.

mod cpython;
mod differences;
mod disk;
mod fixture;
mod programs;
