//! Tests the conditions, loops and sources that are decided for each node, and variables without `vars.`.

use muster_api::NodeFacts;
use muster_cloudinit::{StepKind, parse_document};
use muster_engine::compile::Compiled;

use super::common::{compile_beside, compiled, members, name, refused, try_beside};

fn cluster(vars: &str, group: &str) -> String {
    format!("cluster: lab\nvars: {{ {vars} }}\ngroups: {{ web: {{ {group} }} }}\n")
}

/// The files with their texts, the packages and the users that a node with so many processors gets.
fn outline(compiled: &Compiled, cpus: u32) -> String {
    let mut members = members(compiled);
    members.0.values_mut().for_each(|member| member.facts = Some(NodeFacts { cpus, ..NodeFacts::default() }));
    let rendered = compiled.render(&name("web-1"), &members).expect("it can be rendered");
    let words = parse_document(rendered.document.text()).expect("it is valid").steps.into_iter().flat_map(|step| {
        match step.kind {
            StepKind::File(file) => vec![format!("{}={}", file.path, String::from_utf8_lossy(&file.content))],
            StepKind::Packages(list) => list.packages.into_iter().map(|package| package.name).collect(),
            StepKind::User(user) => vec![user.name],
            _ => Vec::new(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_condition_can_use_facts_variables_and_items() {
    let keys = "files: { /a: { content: x, when: node.facts.cpus > 4 }, /b: { content: y, when: is_small }, \
                         '/c{{ item }}': { content: z, each: [1, 8], when: [node.facts.cpus >= item, has_more] }, \
                         '/d{{ item }}': { content: z, each: '{{ vars.none }}', when: vars.none is defined } }, \
                packages: [htop, { name: 'mpi-{{ item }}', each: [a, b], when: not is_small }], \
                users: { '{{ item }}': { each: '{{ people }}', when: \"item != 'ben' or is_small\" } }";
    let vars = "is_small: '{{ node.facts.cpus < 4 }}', has_more: true, people: [ada, ben]";
    let recipe = format!("{{ vars: {{ is_small: {{}} }}, {keys} }}");
    let of_recipe = compile_beside(&[("app/recipe.yaml", &recipe)], &cluster(vars, "recipe: app"));
    for compiled in [compiled(&cluster(vars, keys)), of_recipe] {
        assert_eq!(outline(&compiled, 2), "/b=y htop ada ben /c1=z");
        assert_eq!(outline(&compiled, 8), "/a=x htop mpi-a mpi-b ada /c1=z /c8=z");
    }
}

#[test]
fn a_mistake_in_a_condition_is_reported() {
    for (when, words) in [("vars.typo > 1", "typo"), ("typo", "not a variable"), ("1 +", "syntax"), ("{}", "condition")]
    {
        let found = refused(&cluster("", &format!("files: {{ /a: {{ content: x, when: {when} }} }}")));
        assert!(format!("{found:?}").contains(words), "{when}: {found:#?}");
    }
    let recipe = "features: { big: { when: node.facts.cpus > 4, ports: [80] } }";
    let rejected = try_beside(&[("app/recipe.yaml", recipe)], &cluster("", "recipe: app")).err().unwrap();
    assert!(rejected.diagnostics[0].message.contains("cannot be decided"), "{:#?}", rejected.diagnostics);
}

#[test]
fn each_item_can_have_its_own_source() {
    let beside =
        [("keys/ada.pub", "A"), ("keys/ben.pub", "B"), ("keys/ben", "private"), ("sites/a/index.j2", "{{ item }}")];
    let file = |people: &str| {
        let keys = format!("'/k/{{{{ item }}}}': {{ source: 'recipes/keys/{{{{ item }}}}.pub', each: [{people}] }}");
        cluster(
            "",
            &format!(
                "files: {{ {keys}, '/s/{{{{ item }}}}': {{ template: 'recipes/sites/{{{{ item }}}}', each: [a] }} }}"
            ),
        )
    };
    let compiled = compile_beside(&beside, &file("ada, ben"));
    assert_eq!(outline(&compiled, 2), "/k/ada=A /k/ben=B /s/a/index=a");
    assert!(!compiled.files.keys().any(|path| path.ends_with("keys/ben")), "only what matches is read and stored");

    let rejected = try_beside(&beside, &file("adda")).err().unwrap();
    assert!(rejected.diagnostics[0].hint.contains("keys/ada.pub"), "{:#?}", rejected.diagnostics);
}

#[test]
fn recipes_share_variables_and_conflict_by_rendered_paths() {
    let recipe = |name: &str| {
        format!(
            "{{ vars: {{ domain: {{}}, folder: {{ default: /{name} }} }}, files: {{ '{{{{ folder }}}}/env': '{name}.{{{{ domain }}}}' }} }}"
        )
    };
    let beside = [("wiki/recipe.yaml", &*recipe("wiki")), ("shop/recipe.yaml", &*recipe("shop"))];
    let file = |vars: &str| cluster(&format!("domain: org, {vars}"), "recipe: [wiki, shop]");
    let compiled = compile_beside(&beside, &file(""));
    assert_eq!(outline(&compiled, 2), "/wiki/env=wiki.org /shop/env=shop.org");
    assert_eq!(compiled.objections(|| None), []);

    let found = compile_beside(&beside, &file("shop/folder: /wiki")).objections(|| None);
    assert_eq!(found[0].message, "`wiki` and `shop` both use the file `/wiki/env`");
    let rejected = try_beside(&beside, &file("folder: /both")).err().unwrap();
    assert!(rejected.diagnostics[0].message.contains("both declare it"), "{:#?}", rejected.diagnostics);
}

#[test]
fn a_variable_needs_no_prefix_unless_its_name_has_another_meaning() {
    let vars = "port: 80, count: 2, range: wide, cluster: other, url: '{{ node.name }}:{{ port }}'";
    let group =
        "count: '{{ count }}', files: { /a: '{{ url }} {{ cluster }} {{ range(2) | join }} {{ group.count }}' }";
    assert_eq!(outline(&compiled(&cluster(vars, group)), 2), "/a=web-1:80 lab 01 2");

    let circle = cluster("a: '{{ node.name ~ b }}', b: '{{ node.name ~ a }}'", "files: { /a: '{{ a }}' }");
    assert!(format!("{:?}", refused(&circle)).contains("cycle"));
}
