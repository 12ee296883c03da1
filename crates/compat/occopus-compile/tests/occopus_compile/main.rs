//! Tests the compilation of Occopus files to node configurations, and their import as cluster files.

mod common;
mod import;
mod kinds;
mod occopus;
