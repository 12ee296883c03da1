//! Declares what is at a path, other than the whole content of a file.

pub mod attributes;
pub mod line_file;
mod line_groups;
mod line_order;
pub mod line_rule;
mod line_start;
pub mod lines;
pub mod link;
pub mod removed_lines;
