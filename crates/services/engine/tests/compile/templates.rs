//! Tests which strings of which files are rendered as templates.

use std::collections::BTreeMap;
use std::path::Path;

use muster_doc::{Diagnostic, SourceMap, Tree, parse};
use muster_engine::compile::Compiled;

use super::common::{compile_beside, compile_in, compiled, rendered};

/// A cluster whose one group has this cloud-config in a file beside it.
fn with_cloud_config(name: &str, text: &str) -> Result<Compiled, Vec<Diagnostic>> {
    let folder = tempfile::tempdir().expect("a folder can be made");
    fs_err::write(folder.path().join(name), text).expect("a file can be written");
    let cluster = format!("cluster: demo\nvars: {{ site: lab }}\ngroups: {{ web: {{ cloud_init: {name} }} }}\n");
    compile_in(folder.path(), "cluster.yaml", cluster.as_bytes(), None, &["local"]).map_err(|found| found.diagnostics)
}

fn document(compiled: &Compiled) -> Tree {
    parse(&mut SourceMap::default(), "document", rendered(compiled, "web-1").document.text()).0.expect("a document")
}

fn commands(compiled: &Compiled) -> Vec<String> {
    let document = document(compiled);
    let commands = document.get("runcmd").and_then(Tree::as_seq).expect("a list of commands");
    commands.iter().map(|command| command.as_str().expect("a text").to_owned()).collect()
}

#[test]
fn a_cloud_config_written_for_cloud_init_reaches_the_node_as_it_is() {
    let own = [
        "docker ps --format '{{.Names}}' > /srv/names",
        "echo '{\"legendFormat\": \"{{node}} {{ instance }}\"}'",
        "echo '{% for host in hosts %}{{ host }}{% endfor %}'",
        "echo ${#names[@]} ${!#} {# {{ group }}",
        "kubectl get pods -o go-template='{{range .items}}{{.metadata.name}}{{end}}'",
    ];
    let list = |commands: &[&str]| {
        let items = commands.iter().map(|command| format!("  - |-\n    {command}\n"));
        format!("#cloud-config\nruncmd:\n{}", items.collect::<String>())
    };
    let compiled = with_cloud_config("user-data", &list(&own)).unwrap();
    assert_eq!(compiled.warnings, []);
    assert_eq!(commands(&compiled), own);
    // Templates that use Muster's names are rendered, in the same file.
    let ours = ["echo {{ vars.site }} {{ node.name }}", "echo {% raw %}{{ x }}{% endraw %}", own[0]];
    let compiled = with_cloud_config("cc.yaml", &list(&ours)).unwrap();
    assert_eq!(commands(&compiled), ["echo lab web-1", "echo {{ x }}", own[0]]);
    // Its first line makes all of it a template.
    let marked = |command: &str| with_cloud_config("cc.cfg", &format!("## template: jinja\n{}", list(&[command])));
    assert_eq!(commands(&marked("echo {{ cluster }}").unwrap()), ["echo demo"]);
    assert_eq!(marked("echo {{ instance }}").unwrap_err()[0].code, "M0402");
    assert!(marked("echo {{ v1.region }}").unwrap_err()[0].hint.contains("cloud-init's variables"));
    assert_eq!(marked(own[0]).unwrap_err()[0].code, "M0401");
    // Ambiguous templates are reported.
    let unclear = with_cloud_config("cc.cfg", &list(&["echo {{ cluster }}", "echo {{ var.site }}"])).unwrap();
    assert_eq!(commands(&unclear), ["echo demo", "echo {{ var.site }}"]);
    assert_eq!(unclear.warnings.iter().map(|found| found.code).collect::<Vec<_>>(), ["M0407", "M0407"]);
}

#[test]
fn templates_of_other_tools_are_recognised_in_invalid_yaml() {
    for (text, words) in [
        ("#cloud-config\npackages:\n- jq\n%{ if redundancy ~}\n- keepalived\n%{ endif ~}\n", "Terraform"),
        ("#cloud-config\npackages:\n{% if vars.site %}\n- jq\n{% endif %}\n", "not between lines of YAML"),
    ] {
        let found = with_cloud_config("cc.yaml", text).unwrap_err();
        assert!(found[0].hint.contains(words), "{found:?}");
    }
    let missing = compile_in(
        Path::new("/nonexistent"),
        "c",
        b"cluster: a\ngroups: { web: { cloud_init: user-data } }",
        None,
        &["local"],
    );
    let missing = missing.unwrap_err().diagnostics;
    assert!(missing[0].code == "M0507" && missing[0].message.contains("`user-data` cannot be read"), "{missing:?}");
}

#[test]
fn variables_have_the_types_that_their_recipe_declares() {
    let recipe = "name: kube\nvars:\n  version: { type: text }\n  on: { type: text, default: x }\n  list: { type: list, items: { type: text }, default: [] }\n\
                  files: { /srv/on: { template: on.j2, when: on } }\ncloud_init:\n  runcmd:\n    - \"{{ vars.version }}\"\n    - \
                  \"{{ vars.version.split('.')[1] }} {{ vars.list | join(' ') }}\"\n";
    let files = [("kube/recipe.yaml", recipe), ("kube/on.j2", "{{ vars.on }}\n")];
    let cluster =
        "cluster: demo\ngroups: { web: { recipe: kube, vars: { version: 1.30, list: [1.10, 2], on: false } } }\n";
    let compiled = compile_beside(&files, cluster);
    assert_eq!(commands(&compiled), ["1.30", "30 1.10 2"]);
    assert!(document(&compiled).get("write_files").is_none(), "`false` switches a text off");
}

#[test]
fn machines_are_described_by_the_same_rule_and_stay_the_same() {
    let desired = |text: &str| {
        let compiled = compiled(text);
        let node = compiled.desired(&BTreeMap::new(), &BTreeMap::new()).remove(0);
        (node.size, node.machine_hash, compiled.warnings.len())
    };
    let alone = "cluster: a\ngroups: { web: { size: 64M } }";
    assert_eq!(desired("cluster: a\ngroups: { web: { size: { memory: 64M } } }"), desired(alone));
    // What the program of before made of it, when it took the text for a type.
    let node = compiled(alone).desired(&BTreeMap::new(), &BTreeMap::new()).remove(0);
    let hash = node.parts.equivalent_hashes(&node.size, &BTreeMap::new()).next();
    assert_eq!(hash.as_deref(), Some("740065ee3de209d5a65d219013fca68e21035db3a2a2168e1fbcc66e7471d02b"));
    let (_, _, warnings) = desired("cluster: a\ngroups: { web: { size: m3.medium } }");
    assert_eq!(warnings, 1, "there are no types of machines on this one");
    let number = |n: &str| {
        desired(&format!(
            "cluster: a\nvars: {{ n: {n} }}\ngroups: {{ web: {{ local: {{ subnet: \"{{{{ vars.n }}}}\" }} }} }}"
        ))
        .1
    };
    assert_eq!(number("0x10"), number("16"));
}

#[test]
fn equal_host_names_are_reported() {
    let warnings = |count: u32, name: &str| {
        let text =
            format!("cluster: a\ngroups: {{ web: {{ count: {count}, cloud_init: {{ hostname: \"{name}\" }} }} }}");
        compiled(&text).warnings.into_iter().map(|found| found.code).collect::<Vec<_>>()
    };
    assert_eq!(warnings(2, "vm"), ["M0317"]);
    assert_eq!((warnings(1, "vm"), warnings(2, "vm-{{ node.index }}")), (vec![], vec![]));
}

#[test]
fn a_variable_without_a_value_is_named_where_it_becomes_a_word() {
    let named = |group: &str| {
        let file =
            format!("cluster: lab\nvars:\n  a:\n  unused:\n  users: [{{ shell: ~ }}]\ngroups:\n  web:\n    {group}\n");
        let warnings = compiled(&file).warnings;
        warnings.iter().map(|found| found.message.split('`').nth(1).unwrap()).collect::<Vec<_>>().join(" ")
    };

    for (template, expected) in [
        ("{{ vars.a }}", "vars.a"),
        ("{{ vars.a | default('x') }}", "vars.a"),
        ("{{ ('x' ~ vars.a) | upper }}", "vars.a"),
        ("{{ vars.a | string | reverse }}", "vars.a"),
        ("{% if vars.a %}set{% endif %}{{ vars.a }}", "vars.a"),
        ("{% for user in vars.users %}{{ user.shell }}{% endfor %}", "vars.users[0].shell"),
        ("None {{ vars.a | default('x', true) }}", ""),
        ("{% if vars.a is not none %}set {{ vars.a }}{% endif %}", ""),
        ("{{ vars.users | tojson }}", ""),
    ] {
        assert_eq!(named(&format!("files: {{ /etc/a: \"a={template}\" }}")), expected, "{template}");
    }
    assert_eq!(named("health: { commands: ['test -e /{{ vars.a }}'] }"), "vars.a");
    assert_eq!(named("tags: { team: 'of-{{ vars.a }}' }"), "vars.a");
}
