//! Validates the examples and recipes of the release with today's program.

use muster_authoring::recipe::content::function;
use muster_authoring::recipe::usable;
use muster_doc::{SourceMap, Tree};
use muster_testkit::Sandbox;

use crate::{new_sandbox, release};

/// `muster recipe test` of the release adds this to the cluster of a recipe's test.
const EDITION: &str = "2027";

#[test]
fn examples_are_valid_with_each_of_their_profiles() {
    let sandbox = new_sandbox();
    release::export("examples", &sandbox.work().join("examples"));
    stand_in_for_published_software(&sandbox);

    // An infrastructure of Occopus includes the files in its folder `nodes`.
    for path in release::list("examples", ".yaml").iter().filter(|path| !path.contains("/nodes/")) {
        sandbox.muster(&["validate", path]).success();

        let file = parse(path);
        for (profile, _) in file.get("profiles").and_then(Tree::as_map).unwrap_or_default() {
            sandbox.muster(&["validate", path, "--profile", &profile.text]).success();
        }
    }
}

/// They stand for the recipes that users have written or copied.
#[test]
#[ignore = "soak long"]
fn released_recipes_are_valid_next_to_a_cluster_file() {
    let sandbox = new_sandbox();
    release::export("recipes", &sandbox.work().join("recipes"));

    let listed = sandbox.muster(&["recipe", "ls", "--json"]).success().json();
    for name in recipe_names() {
        let recipe = listed["recipes"].as_array().unwrap().iter().find(|recipe| recipe["name"] == name).unwrap();
        assert_eq!(recipe["from"], format!("recipes/{name}"), "the built-in recipe would be validated instead");
        validate_test_cluster(&sandbox, &name);
    }
}

#[test]
#[ignore = "soak long"]
fn clusters_for_released_recipes_are_valid_with_the_built_in_ones() {
    let sandbox = new_sandbox();
    for name in recipe_names() {
        validate_test_cluster(&sandbox, &name);
    }
}

/// The clusters of the tests use only some of them.
#[test]
fn built_in_recipes_keep_their_roles_and_variables() {
    let with_recipes = tempfile::tempdir().unwrap();
    let without_recipes = tempfile::tempdir().unwrap();
    release::export("recipes", &with_recipes.path().join("recipes"));

    for name in recipe_names() {
        let (released, _) = usable(with_recipes.path(), &name).unwrap();
        let (built_in, _) = usable(without_recipes.path(), &name).unwrap();
        let mut roles: Vec<_> = released.roles.keys().map(|role| Some(role.as_str())).collect();
        if roles.is_empty() {
            roles.push(None);
        }

        for role in roles {
            let before = function(&released, role).unwrap().vars();
            let today = function(&built_in, role).unwrap().vars();
            let place = format!("{name}/{}", role.unwrap_or_default());
            // The compiler reads this one itself, which `compile::ports` tests.
            for variable in before.keys().filter(|variable| **variable != "close_internal_ports") {
                assert!(today.contains_key(variable), "{place} has lost the variable `{variable}`");
            }
            for (variable, _) in today.iter().filter(|(_, declared)| declared.default.is_none()) {
                let was_required = before.get(variable).is_some_and(|declared| declared.default.is_none());
                assert!(was_required, "{place} now requires the variable `{variable}`");
            }
        }
    }
}

/// Writes what `publish.sh` of the example `intranet` would.
fn stand_in_for_published_software(sandbox: &Sandbox) {
    let (commit, sum) = ("a".repeat(40), "b".repeat(64));
    let vars = format!(
        "vars: {{ software: 'https://software.example', version: '1.0', commit: {commit}, theme_sha256: {sum}, \
         licence_sha256: {sum} }}\n"
    );
    sandbox.write("examples/intranet/software.yaml", &vars);
    let key = "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nAAAA\n-----END PGP PUBLIC KEY BLOCK-----\n";
    sandbox.write("examples/intranet/vendor.asc", key);
    sandbox.write("examples/intranet/database-password", "password");
}

fn recipe_names() -> Vec<String> {
    let paths = release::list("recipes", "/recipe.yaml");
    paths.iter().map(|path| path.split('/').nth(1).unwrap().to_owned()).collect()
}

/// Validates the cluster with which the release has tested a recipe.
fn validate_test_cluster(sandbox: &Sandbox, name: &str) {
    let recipe = parse(&format!("recipes/{name}/recipe.yaml"));
    let cluster = recipe.get("test").and_then(|test| test.get("cluster")).cloned();
    let cluster = cluster.unwrap_or_else(|| one_node_for_each_role(name, &recipe));
    let span = cluster.span;
    let defaults = Tree::map([("cluster", Tree::text(name, span)), ("edition", Tree::plain(EDITION, span))], span);

    // Some tests mount a folder that their user provides.
    fs_err::create_dir_all(sandbox.work().join(format!("recipes/{name}-programs"))).unwrap();

    let file = format!("{name}.yaml");
    sandbox.write(&file, &muster_doc::emit(&defaults.merged(&cluster)));
    sandbox.muster(&["validate", &file]).success();
}

/// The cluster of a test that describes none.
fn one_node_for_each_role(name: &str, recipe: &Tree) -> Tree {
    let span = recipe.span;
    let roles = recipe.get("roles").and_then(Tree::as_map).unwrap();
    let groups = roles.iter().map(|(role, _)| {
        let reference = Tree::text(format!("{name}/{}", role.text), span);
        (role.text.as_str(), Tree::map([("recipe", reference), ("image", Tree::text("debian-12", span))], span))
    });
    Tree::map([("groups", Tree::map(groups, span))], span)
}

fn parse(path: &str) -> Tree {
    let (tree, diagnostics) = muster_doc::parse(&mut SourceMap::default(), path, &release::read(path));
    tree.unwrap_or_else(|| panic!("{path} cannot be parsed: {diagnostics:?}"))
}
