//! Writes, formats, renders and tests cluster files and recipes.

pub mod format;
pub mod init;
pub mod new_file;
pub mod recipe;
pub mod render;
pub mod schema;
