//! Finds the tests that are marked for a soak. Test programs list ignored tests without the reason, so this reads the sources.

use anyhow::Result;

use crate::workspace;

/// Marks a test that only a soak runs; the name of the soak follows.
pub(crate) const SOAK_ONLY: &str = concat!("#[", "ignore = \"soak ");

/// The names of the marked functions, without their modules.
pub fn functions(soak: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for file in workspace::files()?.iter().filter(|file| file.extension().is_some_and(|ending| ending == "rs")) {
        names.extend(functions_in(&fs_err::read_to_string(workspace::root().join(file))?, soak));
    }
    Ok(names)
}

fn functions_in(source: &str, soak: &str) -> Vec<String> {
    let mark = format!("{SOAK_ONLY}{soak}\"]\n");
    let name_at_start = |text: &str| Some(text.split_once("fn ")?.1.split_once('(')?.0.to_owned());
    source.split(&mark).skip(1).filter_map(name_at_start).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_functions_of_that_soak_are_found() {
        let test = |soak: &str, function: &str| format!("{SOAK_ONLY}{soak}\"]\n{function}() {{}}\n");
        let source = [test("long", "fn one"), test("longer", "fn two"), test("long", "    async fn three")].concat();
        assert_eq!(functions_in(&format!("{source}fn four() {{}}"), "long"), ["one", "three"]);
    }
}
