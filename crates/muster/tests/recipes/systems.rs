//! The operating systems that recipes support, and their values for each.

use muster_testkit::{Sandbox, program, require_nodes};

const RECIPE: &str = r#"
name: greeter
systems:
  ubuntu-24.04: { values: { word: first, folder: /etc } }
  debian-12: { tested: false, values: { word: second } }
  debian-13: { refused: it lacks a library }
files: { "{{ system.folder }}/word": { template: word.j2 } }
"#;

fn prepared_sandbox(image: &str) -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    sandbox.write("recipes/greeter/recipe.yaml", RECIPE);
    sandbox.write("recipes/greeter/word.j2", "{{ system.word }}");
    sandbox.write("cluster.yaml", &format!("cluster: demo\ngroups: {{ n: {{ recipe: greeter, image: {image} }} }}\n"));
    sandbox
}

#[test]
fn an_untested_system_gets_its_values_and_a_warning() {
    let sandbox = prepared_sandbox("debian-12");
    let warning = "warning: n-1: the recipe greeter is untested on debian-12; it was tested on ubuntu-24.04";
    for command in ["plan", "up"] {
        let output = sandbox.muster(&[command]).success();
        assert_eq!(output.stderr.matches(warning).count(), 1, "{output}");
    }
    assert_eq!(sandbox.muster(&["exec", "n-1", "--", "cat", "/etc/word"]).success().stdout, "second");
    assert!(!sandbox.muster(&["up"]).success().stderr.contains("untested"));
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn a_refused_system_gets_no_machine() {
    let sandbox = prepared_sandbox("debian-13");
    for command in ["plan", "up"] {
        let refused = sandbox.muster(&[command]).exits(65);
        assert!(refused.stderr.contains("does not work on debian-13: it lacks a library"), "{refused}");
    }
    assert!(!sandbox.state().join("clusters/demo/local/machines").exists());
}

#[test]
fn a_value_that_the_first_system_lacks_is_a_mistake() {
    let sandbox = prepared_sandbox("debian-12");
    sandbox.write("recipes/greeter/recipe.yaml", &RECIPE.replace("word: second", "wrod: second"));
    let refused = sandbox.muster(&["validate"]).exits(65);
    assert!(refused.stderr.contains("the first system has no value `wrod`"), "{refused}");
}
