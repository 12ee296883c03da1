//! Holds the files of the folder `recipes`. A debug build reads them from the source, so that an edit needs no build.

use std::borrow::Cow;
use std::sync::LazyLock;

#[derive(rust_embed::Embed)]
#[folder = "$CARGO_MANIFEST_DIR/../../../recipes"]
struct Files;

/// The paths of all files, such as `nfs/recipe.yaml`.
pub fn paths() -> impl Iterator<Item = &'static str> {
    static PATHS: LazyLock<Vec<Cow<'static, str>>> = LazyLock::new(|| Files::iter().collect());
    PATHS.iter().map(|path| &**path)
}

/// `None` if there is no such file, or if it is not text.
pub fn text(path: &str) -> Option<String> {
    String::from_utf8(Files::get(path)?.data.into_owned()).ok()
}
