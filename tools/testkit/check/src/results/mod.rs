//! The verdict of a check, on the console, as JSON and as JUnit XML.

pub(crate) mod junit;
pub(crate) mod summary;
pub(crate) mod text_format;
