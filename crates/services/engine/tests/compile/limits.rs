//! Compares the table of limits in the manual with the constants.

use muster_api::DOCUMENT_BYTES_MAX;
use muster_cloudinit::STEPS_MAX;
use muster_cloudinit::content::{FILE_BYTES_MAX, INLINE_BYTES_MAX, TREE_ENTRIES_MAX};
use muster_doc::NODES_MAX;
use muster_doc::template::{LEVELS_MAX, OUTPUT_BYTES_MAX, RENDERED_BYTES_MAX, SHALLOW_LEVELS_MAX};
use muster_engine::compile::files::{
    FOLDER_DEPTH_MAX, READ_BYTES_MAX, RECIPE_ENTRIES_MAX, SMALL_TREE_BYTES, SMALL_TREE_ENTRIES, TREE_BYTES_MAX,
    TREE_DEPTH_MAX,
};

const PAGE: &str = include_str!("../../../../../docs/reference/limits.md");

#[test]
fn the_manual_has_the_limits_of_the_program() {
    let expected = [
        format!("{} GiB", FILE_BYTES_MAX >> 30),
        format!("{} GiB; {TREE_ENTRIES_MAX} files links and folders; {TREE_DEPTH_MAX} levels", TREE_BYTES_MAX >> 30),
        format!("{} KiB", INLINE_BYTES_MAX >> 10),
        format!("{} MiB of small files; {SMALL_TREE_ENTRIES} entries", SMALL_TREE_BYTES >> 20),
        format!("{} MiB", READ_BYTES_MAX >> 20),
        format!("{} MiB; {NODES_MAX} values", DOCUMENT_BYTES_MAX >> 20),
        format!("{STEPS_MAX}"),
        format!("fewer than {}", STEPS_MAX / 2),
        format!(
            "{RECIPE_ENTRIES_MAX} files and folders; {FOLDER_DEPTH_MAX} levels; {} MiB of text",
            RENDERED_BYTES_MAX >> 20
        ),
        format!("{FOLDER_DEPTH_MAX} levels"),
        format!("{LEVELS_MAX}"),
        format!("{SHALLOW_LEVELS_MAX}"),
        format!("{} MiB", OUTPUT_BYTES_MAX >> 20),
        format!("{} MiB", RENDERED_BYTES_MAX >> 20),
    ];
    let rows = PAGE.lines().filter(|line| line.starts_with('|')).skip(2);
    let limits: Vec<String> = rows.filter_map(|row| Some(row.split('|').nth(2)?.trim().replace(',', ""))).collect();
    assert_eq!(limits, expected);
}
