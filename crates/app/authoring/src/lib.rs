//! Writes, formats, renders and tests cluster files and recipes.

pub mod format;
pub mod init;
pub mod recipe;
pub mod render;
pub mod schema;
