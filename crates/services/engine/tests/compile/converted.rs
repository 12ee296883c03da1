//! Tests that a stored document with scripts is converted into the steps that its file gives today.

use muster_cloudinit::migrations::convert;
use muster_cloudinit::{Change, CloudConfig, diff, document_hash, parse_document};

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
/// What `muster file render --node a-1` of version 0.4 prints for this recipe, and its SHA-256.
const RELEASED: &str = include_str!("document-0.4.yaml");
const RELEASED_HASH: &str = "d8dd7d5b92bc2643e06052a07c5e1e39140a61cd6c00e2cacaddba475087c794";

fn render(version: u8) -> CloudConfig {
    let file = format!("cluster: lab\ngroups: {{ a: {{ recipe: tools, vars: {{ version: {version} }} }} }}");
    let compiled = compile_beside(&[("tools/recipe.yaml", RECIPE), ("tools/text", "text\n")], &file);
    let rendered = compiled.render(&name("a-1"), &members(&compiled)).expect("the recipe is valid");
    parse_document(rendered.document.text()).expect("its document is valid")
}

#[test]
fn a_converted_document_has_the_steps_of_today_and_keeps_its_hash() {
    let conversion = convert(RELEASED).unwrap();
    assert_eq!([document_hash(RELEASED), document_hash(&conversion.document)], [RELEASED_HASH; 2]);
    assert_eq!((conversion.steps.len(), conversion.scripts.len()), (6, 6));
    assert!(convert(&conversion.document).is_none());

    let converted = parse_document(&conversion.document).unwrap();
    assert_eq!(converted.steps, render(1).steps);

    let Change::Converge(steps) = diff(&converted, &render(2)) else { panic!("no edit") };
    let steps: Vec<String> = steps.iter().map(ToString::to_string).collect();
    assert_eq!(steps, ["pip[/opt/env]", "units[app.service]", "units[nginx.service]"]);
}

#[test]
fn a_script_that_another_step_needs_stays_a_reload() {
    let watching = RELEASED
        .replace("- name: own\n      files:\n", "- name: own\n      files:\n        - /etc/muster/setup/pip-opt-env\n");
    let conversion = convert(&watching).unwrap();
    let converted = parse_document(&conversion.document).unwrap();
    assert_eq!(conversion.scripts.len(), 5);
    assert!(converted.step("reload[pip-opt-env]").is_some() && converted.step("units[app.service]").is_some());
}
