//! Tests which files become private because of a secret, and which texts logs hide.

use std::collections::BTreeMap;

use muster_cloudinit::{StepKind, parse_document};
use muster_engine::Redactor;
use muster_engine::compile::Compiled;
use muster_pki::Secrets;
use muster_types::Redacted;

use super::common::{compile_beside, name, rendered};

const FILE: &str = r#"
cluster: shop
secrets: { db: env:DB }
vars: { login: "app:{{ secrets.db }}", sites: { open: text, closed: "{{ secrets.db }}" } }
groups:
  web:
    recipe: keys
    files:
      /direct: "password={{ secrets.db }}"
      /derived: "{{ vars.login | hash('sha256') }}"
      /of-account: { content: "{{ secrets.db }}", owner: "app:users" }
      /of-group: { content: "{{ secrets.db }}", owner: "root:app" }
      /with-mode: { content: "{{ secrets.db }}", mode: "0644" }
      /asks-only: "{% if secrets.db is defined %}login{% endif %}"
      "/sites/{{ item.key }}": { content: "{{ item.value }}", each: "{{ vars.sites }}" }
      /tree: { template: recipes/tree }
    cloud_init:
      write_files: [{ path: /beside, content: text }, { path: /of-cloud-config, content: "{{ secrets.db }}" }]
"#;
const RECIPE: &str = r#"
secrets: { ca: { as: ca }, login: { as: ssh-key } }
files:
  /ca.crt: "{{ secrets.ca | ca_certificate }}"
  /node.crt: "{{ secrets.ca | certificate([node.name]) }}"
  /node.key: "{{ secrets.ca | private_key([node.name]) }}"
  /login: "{{ secrets.login }}"
  /login.pub: "{{ secrets.login | ssh_public_key }}"
"#;
const PRIVATE: [(&str, u32); 9] = [
    ("/derived", 0o600),
    ("/direct", 0o600),
    ("/login", 0o600),
    ("/node.key", 0o600),
    ("/of-account", 0o600),
    ("/of-cloud-config", 0o600),
    ("/of-group", 0o640),
    ("/sites/closed", 0o600),
    ("/tree/secret", 0o700),
];

fn shop() -> Compiled {
    let scripts = [("tree/secret", "#!/bin/sh\nPIN={{ secrets.db }}\n"), ("tree/plain", "#!/bin/sh\ntrue\n")];
    compile_beside(&[("keys/recipe.yaml", RECIPE), scripts[0], scripts[1]], FILE)
}

fn private_files(compiled: &Compiled) -> BTreeMap<String, u32> {
    let document = parse_document(rendered(compiled, "web-1").document.text()).expect("a valid document");
    assert_eq!(document.warnings, []);
    let files = document.steps.into_iter().filter_map(|step| {
        let StepKind::File(file) = step.kind else { return None };
        Some((file.path, file.private_mode?))
    });
    files.collect()
}

#[test]
fn the_same_files_are_private_whatever_the_values_of_the_secrets() {
    let expected = BTreeMap::from(PRIVATE.map(|(path, mode)| (path.to_owned(), mode)));
    let mut compiled = shop();
    assert_eq!(private_files(&compiled), expected);

    let shapes = compiled.wanted_secrets().clone();
    for value in ["a-long-password", "7", "+/+"] {
        let generated = shapes.iter().map(|(name, shape)| (name.clone(), shape.generate().unwrap()));
        compiled.give_secrets(generated.chain([("db".to_owned(), Redacted::new(value.to_owned()))]).collect());
        assert_eq!(private_files(&compiled), expected, "{value}");
    }
}

#[test]
fn adopted_nodes_with_readable_files_keep_their_documents() {
    let documents = |compiled: &Compiled| [(name("web-1"), rendered(compiled, "web-1").document)].into();
    let mut stored = shop();
    stored.has_private_files = false;
    assert_eq!(private_files(&stored), BTreeMap::new());

    for nodes in [shop(), stored] {
        let mut adopted = shop();
        adopted.keep_readable_files(&documents(&nodes));
        assert_eq!(rendered(&adopted, "web-1").document.hash(), rendered(&nodes, "web-1").document.hash());
    }
}

#[test]
fn logs_hide_short_values_that_come_from_a_secret() {
    let text = r#"
cluster: shop
secrets: { db: env:DB }
groups:
  web:
    files:
      /etc/login: "{{ secrets.db[:3] }} {{ secrets.db | upper }} {{ 'pin=' ~ secrets.db | reverse }} {{ 7000 + 77 }}"
"#;
    let mut file = compile_beside(&[], text);
    let secret = Redacted::new("q7w8z".to_owned());
    let redactor = Redactor::new(vec![secret.clone()]);
    file.give_secrets(Secrets::from_iter([("db".to_owned(), secret)]));
    file.hide_derived_secrets(redactor.clone());
    rendered(&file, "web-1");

    let mut log = "q7w Q7W8Z z8w7q 7077 web-1".to_owned();
    redactor.clean(&mut log);
    assert_eq!(log, "<secret> <secret> <secret> 7077 web-1");
}
