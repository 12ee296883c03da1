//! Tests that agents before 0.5 get the documents of version 0.4, and that both forms of a document mean the same.

use muster_api::NodeFacts;
use muster_cloudinit::{Change, diff, parse_document};
use muster_engine::compile::Rendered;
use muster_types::StepsVersion;

use super::common::{compile_beside, members, name};

const RECIPE: &str = r#"
vars: { version: { type: number, default: 1 }, extra: { type: bool, default: false } }
repositories:
  near: { source: "https://example.org/a stable main", key: text, packages: [one, two=2] }
  far: { source: "https://example.org/b ./", key: "https://example.org/key" }
archives: { /opt/app: { url: "https://example.org/{{ vars.version }}.tgz", sha256: 00FF, strip: 1, irreversible: why } }
pip: { /opt/env: ["tool=={{ vars.version }}", six] }
disks: [/var/lib/app]
files:
  /etc/app: { source: text }
  /etc/extra: { source: text, when: extra }
  /etc/systemd/system/app.service: { source: text }
  /etc/systemd/system/nginx.service.d/own.conf: { source: text }
units:
  app: { files: [/etc/app], before: "echo {{ vars.version }}\n", timeout: 1h }
  nginx.service: { files: [/etc/extra], on_change: reload, before: "{{ 'true' if vars.extra }}" }
reload: [{ name: own, files: [/etc/app], command: "true", irreversible: why }]
"#;
/// The SHA-256 of what `muster file render --node a-1` of version 0.4 prints for this recipe.
const RELEASED: &str = "d8dd7d5b92bc2643e06052a07c5e1e39140a61cd6c00e2cacaddba475087c794";

fn render(version: u8, steps_version: StepsVersion, applied: Option<&str>) -> Rendered {
    let file =
        format!("cluster: lab\nedition: 2027\ngroups: {{ a: {{ recipe: tools, vars: {{ version: {version} }} }} }}");
    let compiled = compile_beside(&[("tools/recipe.yaml", RECIPE), ("tools/text", "text\n")], &file);
    let mut members = members(&compiled);
    let member = members.0.get_mut(&name("a-1")).expect("the file has this node");
    member.facts = Some(NodeFacts { steps_version, ..NodeFacts::default() });
    member.values.unversioned_document = applied.map(str::to_owned);
    compiled.render(&name("a-1"), &members).expect("the recipe is valid")
}

#[test]
fn a_node_keeps_its_released_document_until_its_first_edit_after_the_upgrade() {
    let for_older_agent = render(1, StepsVersion::with_scripts(), None);
    assert_eq!(for_older_agent.hash, RELEASED, "{}", for_older_agent.document);
    assert_eq!(render(1, StepsVersion::CURRENT, Some(RELEASED)).hash, RELEASED);

    let edited = render(2, StepsVersion::CURRENT, Some(RELEASED)).document;
    assert!(edited.contains("\nmuster:\n  version: 2\n") && !edited.contains("/etc/muster/units"), "{edited}");
}

#[test]
fn scripts_are_read_as_the_typed_steps_that_they_stand_for() {
    let read = |version, form| parse_document(&render(version, form, None).document).unwrap();
    let with_scripts = read(1, StepsVersion::with_scripts());
    assert_eq!(with_scripts.scripted.len(), 6);
    assert_eq!(diff(&with_scripts, &read(1, StepsVersion::CURRENT)), Change::None);

    let Change::Converge(steps) = diff(&with_scripts, &read(2, StepsVersion::CURRENT)) else { panic!("no edit") };
    let steps: Vec<String> = steps.iter().map(ToString::to_string).collect();
    assert_eq!(steps, ["pip[/opt/env]", "units[app.service]", "units[nginx.service]"]);
}

#[test]
fn built_in_recipes_with_new_kinds_still_suit_an_older_agent() {
    let compiled = super::common::compiled(
        "cluster: lab\ngroups: { a: { recipe: [monitoring/server, registry/server, slurm/head, slurm/compute], image: debian-12, vars: { cleanup: daily } } }",
    );
    let [older, current] = [StepsVersion::with_scripts(), StepsVersion::CURRENT].map(|steps_version| {
        let mut members = members(&compiled);
        members.0.get_mut(&name("a-1")).unwrap().facts = Some(NodeFacts { steps_version, ..NodeFacts::default() });
        compiled.render(&name("a-1"), &members).unwrap().document
    });
    assert!(current.contains("kind: ensure") && !older.contains("\n  steps:"), "{older}");
    assert_eq!(diff(&parse_document(&older).unwrap(), &parse_document(&current).unwrap()), Change::None);
}
