//! Tests variables that use others, Ansible's filters, and the warnings for what only looks like Ansible.

use std::path::Path;

use muster_cloudinit::{StepKind, parse_document};
use muster_engine::compile::Compiled;
use muster_pki::Secrets;
use muster_types::Redacted;
use serde_json::{Value, json};

use super::common::{compile_beside, compile_in, compiled, refused, rendered};

/// A cluster with one file.
fn cluster(top: &str, template: &str) -> String {
    format!("cluster: lab\n{top}\ngroups: {{ web: {{ files: {{ /file: {} }} }} }}\n", json!(template))
}

fn content(compiled: &Compiled) -> String {
    let steps = parse_document(rendered(compiled, "web-1").document.text()).expect("it is valid").steps;
    let StepKind::File(file) = &steps[0].kind else { panic!("{steps:?}") };
    String::from_utf8_lossy(&file.content).into_owned()
}

fn warnings(compiled: &Compiled) -> String {
    compiled.warnings.iter().flat_map(|found| [&found.message, "; ", &found.hint, "\n"]).collect()
}

/// The expressions that Muster refuses, although Ansible has a result for them.
const REFUSED: [&str; 3] = [
    "'a' | hash",
    "'[1_000, 1:30, 1e3, 0o7]' | from_yaml",
    "[2 | bool, 'y' | bool, none | bool, 1.0 | bool, [1] | bool]",
];

/// Each expression is followed by what ansible-core 2.19 gives for it in a template, as JSON, or by the word `error`.
#[test]
fn expressions_give_the_results_of_ansible() {
    let mut wrong = Vec::new();
    for case in include_str!("ansible-filters.txt").split("\n\n") {
        let (expression, expected) = case.split_once('\n').unwrap();
        let expected = expected.parse::<Value>().ok().filter(|_| !REFUSED.contains(&expression));
        let file = cluster("", &format!("{{% set own = node.name %}}{{{{ ({expression}) | to_json }}}}"));
        let found = compile_in(Path::new("."), "cluster.yaml", file.as_bytes(), None, &["local"])
            .map(|compiled| content(&compiled));
        if found.as_ref().ok().map(|text| text.parse::<Value>().unwrap()) != expected {
            wrong.push(format!("{case}\n{:?}", found.map_err(|rejected| rejected.diagnostics)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn an_item_that_says_no_is_not_selected() {
    let top = "vars: { sites: [{ id: a, enabled: no }, { id: b, enabled: yes }, { id: c, enabled: Off }, { id: d }] }";
    for (filter, expected) in
        [("selectattr('enabled')", "b"), ("rejectattr('enabled')", "acd"), ("selectattr('id', 'eq', 'a')", "a")]
    {
        let compiled =
            compiled(&cluster(top, &format!("{{{{ vars.sites | {filter} | map(attribute='id') | join }}}}")));
        assert_eq!((content(&compiled).as_str(), warnings(&compiled).as_str()), (expected, ""), "{filter}");
    }
}

#[test]
fn variables_use_others_and_secrets_whose_text_is_never_evaluated() {
    let top = "secrets: { db: env:DB }\nvars: { url: '{{ vars.login }}@{{ node.name }}:{{ vars.ports[0] + 1 }}', \
               login: 'app:{{ secrets.db }}', ports: '{{ [vars.port] }}', port: 80 }";
    let mut compiled = compiled(&cluster(top, "{{ vars.url }}"));
    compiled.give_secrets(Secrets::from_iter([("db".to_owned(), Redacted::new("{{ vars.port }}".to_owned()))]));
    assert_eq!(content(&compiled), "app:{{ vars.port }}@web-1:81");
    assert_eq!(warnings(&compiled), "");
}

#[test]
fn a_variable_may_use_a_slice_of_another() {
    let top = "vars: { host: node-17, number: '{{ vars.host[5:] }}', odd: '{{ vars.host[::2] }}' }";
    assert_eq!(
        content(&compiled(&cluster(top, "{{ vars.number }} {{ vars.odd }} {{ vars.host[:4] }}"))),
        "17 nd-7 node"
    );
}

#[test]
fn a_cycle_of_variables_is_named() {
    let found = refused(&cluster("vars: { a: '{{ vars.b }}', b: ['{{ vars.a }}'] }", "text"));
    assert!(found[0].message.ends_with("a → b → a"), "{found:?}");
}

#[test]
fn templates_of_other_programs_stay_in_variables() {
    for (text, warns) in [
        ("{{ $labels.instance }} is down", false),
        ("{{ .Node.Name }}", false),
        ("{{ db_password }}", true),
        ("{{ groups.other }}", true),
    ] {
        let compiled = compiled(&cluster(&format!("vars: {{ text: '{text}' }}"), "{{ vars.text }}"));
        assert_eq!(content(&compiled), text);
        assert_eq!(!compiled.warnings.is_empty(), warns, "{text}");
    }
}

#[test]
fn what_ansible_would_read_differently_gets_a_warning() {
    let recipes = [("app/recipe.yaml", "name: app\ndescription: A test.\nsecrets: { token: {} }\n")];
    for (top, group, expected) in [
        ("vars: { open: no }", "files: { /a: '{% if vars.open %}open{% endif %}' }", "counts as true"),
        ("vars: { open: Off }", "files: { /a: { content: open, when: open } }", "counts as true"),
        (
            "",
            "files: { /a: { content: '{% if item.open %}open{% endif %}', each: [{ open: no }] } }",
            "`item.open` is the text",
        ),
        (
            "vars: { sites: [{ open: no }] }",
            "files: { /a: { content: a, each: '{{ vars.sites if vars.sites[0].open else [] }}' } }",
            "`vars.sites[0].open` is the text",
        ),
        ("secrets: { token: env:TOKEN }", "recipe: app", "write `app/token`"),
        ("", "files: { /a: { content: a, validate: visudo -cf %s } }", "$MUSTER_FILE"),
    ] {
        let files = [recipes[0]];
        let found =
            warnings(&compile_beside(&files, &format!("cluster: lab\n{top}\ngroups: {{ web: {{ {group} }} }}")));
        assert!(found.contains(expected), "{group}: {found}");
    }
}

#[test]
fn templates_see_the_inventory_and_a_recipe_warns_of_its_variables() {
    let folder = tempfile::tempdir().unwrap();
    fs_err::create_dir_all(folder.path().join("recipes/app")).unwrap();
    let recipe = "name: app\ndescription: A test.\nvars: { port: { type: number, default: 80 } }\n";
    fs_err::write(folder.path().join("recipes/app/recipe.yaml"), recipe).unwrap();
    fs_err::write(folder.path().join("hosts.ini"), "[web]\nw1 ansible_host=192.0.2.1 port=81\n[web:vars]\nrack=b\n")
        .unwrap();
    let text = cluster("", "{{ node.host }} {{ node.inventory.port }} {{ node.inventory.rack }}");
    let text = text.replace("files:", "hosts: { inventory: hosts.ini }, recipe: app, files:");

    let compiled = compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"]).unwrap();

    assert_eq!(content(&compiled), "w1 81 b");
    assert!(warnings(&compiled).contains("the inventory sets `port`"), "{}", warnings(&compiled));
}

#[test]
fn a_condition_in_a_variable_is_decided_by_its_value() {
    let folded =
        cluster("vars:\n  a: false\n  b: >\n    {{ vars.a and true }}", "{{ 'open' if vars.b else 'closed' }}");
    assert_eq!(content(&compiled(&folded)), "closed");
    let late = "cluster: lab\nsecrets: { s: env:S }\nvars: { b: '{{ secrets.s | bool }}' }\ngroups: { web: { files: { /a: { content: a, when: b } } } }";
    for (secret, has_file) in [("yes", true), ("no", false)] {
        let mut compiled = compiled(late);
        compiled.give_secrets(Secrets::from_iter([("s".to_owned(), Redacted::new(secret.to_owned()))]));
        assert_eq!(rendered(&compiled, "web-1").document.file("/a").is_some(), has_file);
    }
}

/// The texts are those that ansible-core 2.19 writes.
#[test]
fn lists_and_mappings_can_be_changed_as_in_ansible() {
    let list = "{% set all = [] %}{% for n in [1, 2] %}{% set _ = all.append({'n': n}) %}{% endfor %}\
                {% set _ = all.extend([3]) %}{{ all | to_json }} {{ all | length }} {{ all[-1] }}";
    let mapping = "{% set all = {'b': 1} %}{% for n in 'ab' %}{% if all.update({n: 2}) %}x{% endif %}{% endfor %}\
                   {% for k, v in all.items() %}{{ k }}{{ v }}{% endfor %}";
    let cases =
        [(list, r#"[{"n": 1}, {"n": 2}, 3] 3 3"#), (mapping, "b2a2"), ("# {{ ansible_managed }}", "# Ansible managed")];
    for (template, expected) in cases {
        assert_eq!(content(&compiled(&cluster("", template))), expected);
    }
    for (template, words) in [("{% set a = [] %}{{ a.append([a]) }}", "contain itself"), ("{{ 60 | random }}", "seed")]
    {
        assert!(refused(&cluster("", template))[0].message.contains(words), "{template}");
    }
}
