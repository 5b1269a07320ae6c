//! Sans-I/O code that the engine does not use. The daemon, the bridge and the test kit import it.

pub mod ocfs2;
