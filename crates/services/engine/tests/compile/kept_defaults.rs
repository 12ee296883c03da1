//! Tests that all files have the same defaults, and which values an older cluster keeps in their place.

use std::sync::Arc;

use muster_api::NodeFacts;
use muster_cloudinit::Document;
use muster_engine::DesiredState as _;
use muster_engine::compile::{
    Compiled, FormerDefaults, KeptDefaults, NodeValues, Options, Retained, Source, compile_retaining, kept_in_document,
};
use muster_files::Disk;
use muster_provider::Factory;

use super::common::{Named, compiled, members, name, refused};

const SLURM: &str = "cluster: lab
groups:
  head: { recipe: [baseline, slurm/head], image: debian-12 }
  compute: { recipe: slurm/compute, image: debian-12, local: { subnet: 10.9.0.0/24 } }
";
const APP: &str = "cluster: shop\ngroups: { a: { recipe: app/front }, b: { recipe: app/back } }\n";
const RECIPE: &str = "
vars:
  mode: { type: text, default: old, edition_default: new }
  other: { type: text, default: plain }
cloud_init: { runcmd: ['echo {{ vars.mode }} {{ vars.size }}'] }
roles:
  front: { vars: { size: { type: number, default: 1, edition_default: 10 } } }
  back: { vars: { size: { type: number, default: 2, edition_default: 20 } } }
";

/// A folder with the recipe `app`.
struct Checkout(tempfile::TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().expect("a folder"));
        checkout.write("recipes/app/recipe.yaml", RECIPE);
        checkout
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs_err::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs_err::write(path, text).expect("a file");
    }

    fn source(&self, text: &str) -> Source {
        Source { path: "cluster.yaml".to_owned(), text: text.into(), folder: self.0.path().to_owned() }
    }

    fn former(&self, text: &str) -> KeptDefaults {
        FormerDefaults::read(&self.source(text), &Disk::within(None), &[]).of_applied_file()
    }

    fn compile(&self, text: &str, kept: &KeptDefaults) -> Compiled {
        let factories: [Arc<dyn Factory>; 1] = [Arc::new(Named("local"))];
        let options = Options {
            provider: None,
            image: None,
            name: None,
            agent: None,
            profiles: &[],
            factories: &factories,
            files: &Disk::within(None),
        };
        compile_retaining(self.source(text), &options, &Retained::default(), kept).unwrap_or_else(|rejected| {
            panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
        })
    }
}

fn parsed(text: &str) -> Document {
    Document::parse(text).expect("a valid document")
}

fn document(file: &Compiled, node: &str) -> String {
    let mut joined = members(file);
    for member in joined.0.values_mut() {
        member.facts = Some(NodeFacts::default());
        member.values = NodeValues::placeholders("value");
    }
    file.render(&name(node), &joined).expect("all nodes have joined").document.text().to_owned()
}

fn values(entries: &[(&str, &str)]) -> KeptDefaults {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn of_slurm() -> KeptDefaults {
    values(&[("slurm/homes", "local"), ("slurm/node_names", "cluster"), ("slurm/production", "false")])
}

#[test]
fn the_edition_is_accepted_and_has_no_effect() {
    let (plain, with_key) = (compiled(SLURM), compiled(&format!("edition: 2027\n{SLURM}")));
    for node in ["head-1", "compute-1"] {
        assert_eq!(document(&plain, node), document(&with_key, node));
    }
    assert_eq!(plain.warnings.len(), with_key.warnings.len());
    assert!(refused(&format!("edition: 2028\n{SLURM}"))[0].hint.contains("no effect"));
}

#[test]
fn the_shortest_file_has_the_safe_defaults() {
    let file = compiled(SLURM);
    assert!(file.spec.confirm_undo);
    let head = document(&file, "head-1");
    for text in ["prune: true", "production=yes", "/home - 0755"] {
        assert!(head.contains(text), "no `{text}`");
    }

    let opens_slurm = |document: &str| document.lines().any(|line| line.contains("dport") && line.contains("6817"));
    assert!(!opens_slurm(&head));
    assert!(opens_slurm(&document(&compiled(&format!("{SLURM}vars: {{ close_internal_ports: false }}")), "head-1")));
}

#[test]
fn a_stored_version_shuts_nobody_out_but_its_next_file_is_safe() {
    let checkout = Checkout::new();
    let text = "cluster: lab
groups:
  master: { recipe: [baseline, cqueue/master], image: debian-12 }
  worker: { recipe: cqueue/worker, image: debian-12 }
";
    let openings = |text: &str, kept: &KeptDefaults| {
        let file = checkout.compile(text, kept);
        let (master, worker) = (document(&file, "master-1"), document(&file, "worker-1"));
        assert_eq!(
            (kept_in_document(&parsed(&master)), kept_in_document(&parsed(&worker))),
            (values(&[]), values(&[]))
        );
        let opens_redis = master.lines().any(|line| line.contains("dport") && line.contains("6379"));
        [opens_redis, master.contains("--cqueue-anyone"), worker.contains("worker --user root")]
    };
    let stored =
        |text: &str| FormerDefaults::read(&checkout.source(text), &Disk::within(None), &[]).of_stored_version();

    let mut kept = stored(text);
    assert_eq!(openings(text, &kept), [true, true, true]);
    assert_eq!(openings(text, &checkout.compile(text, &kept).kept_defaults), [true, true, true]);
    for line in ["edition: 2027", "vars: { close_internal_ports: true }"] {
        let closed = format!("{line}\n{text}");
        assert_eq!(openings(&closed, &stored(&closed)), [false, true, true], "{line}");
    }

    FormerDefaults::end_with_version(&mut kept);
    assert_eq!(openings(text, &kept), [false, false, false]);
}

#[test]
fn only_a_file_without_the_edition_had_other_defaults() {
    let checkout = Checkout::new();
    assert_eq!(checkout.former(SLURM), of_slurm());
    let gluster =
        "cluster: a\nssh: { user: root }\nvpn: { hub: s }\ngroups: { s: { recipe: gluster/server, hosts: [a, b] } }";
    assert_eq!(checkout.former(gluster), values(&[("gluster/acl", "false"), ("vpn.fixed_address", "false")]));
    assert_eq!(checkout.former(APP), values(&[("app/mode", "old"), ("app/front/size", "1"), ("app/back/size", "2")]));
    assert!(!checkout.former(&format!("{SLURM}vars: {{ production: true }}")).contains_key("slurm/production"));

    checkout.write("common.yaml", "edition: 2027");
    for line in ["edition: 2027", "include: [common.yaml]"] {
        assert_eq!(checkout.former(&format!("{line}\n{SLURM}")), values(&[]), "{line}");
    }
    assert_eq!(checkout.former("cluster: [").len(), 5, "unknown is not absent");

    checkout.write("recipes/gluster/recipe.yaml", "vars: { acl: { type: bool, default: true } }");
    assert_eq!(checkout.former("cluster: a\ngroups: { s: { recipe: gluster } }"), values(&[]));
}

#[test]
fn a_kept_value_stands_until_the_file_names_another_for_all_nodes() {
    let checkout = Checkout::new();
    assert!(document(&checkout.compile(APP, &values(&[])), "a-1").contains("echo new 10"));

    let kept = checkout.former(APP);
    let file = checkout.compile(APP, &kept);
    assert!(document(&file, "a-1").contains("echo old 1"));
    assert!(document(&file, "b-1").contains("echo old 2"));
    assert_eq!(
        kept_in_document(&parsed(&document(&file, "b-1"))),
        values(&[("app/mode", "old"), ("app/back/size", "2")])
    );

    let keeps_mode = |text: &str| checkout.compile(text, &kept).kept_defaults.contains_key("app/mode");
    assert!(keeps_mode(&format!("{APP}vars: {{ mode: old }}")));
    assert!(keeps_mode(&APP.replace("app/front", "app/front, vars: { mode: new }")));
    assert!(!keeps_mode(&format!("{APP}vars: {{ app/mode: new }}")));
    assert!(!keeps_mode("cluster: shop\ngroups: { a: {} }"));
}

#[test]
fn kept_values_change_no_machine() {
    let checkout = Checkout::new();
    let hashes = |kept: &KeptDefaults| -> Vec<String> {
        let nodes = checkout.compile(SLURM, kept).desired(&[].into(), &[].into());
        nodes.into_iter().map(|node| node.machine_hash).collect()
    };
    assert_eq!(hashes(&of_slurm()), hashes(&values(&[])));
}

#[test]
fn a_hub_keeps_its_changing_address_until_the_file_asks_for_a_fixed_one() {
    let checkout = Checkout::new();
    let text = "cluster: net\nvpn: { hub: gate }\ngroups: { gate: {} }";
    let kept = checkout.former(text);
    let is_fixed = |file: &Compiled| file.vpn().and_then(|settings| settings.fixed_address);
    assert_eq!(is_fixed(&checkout.compile(text, &values(&[]))), Some(true));
    assert_eq!(is_fixed(&checkout.compile(text, &kept)), Some(false));

    let asking = checkout.compile(&text.replace("hub: gate", "hub: gate, fixed_address: true"), &kept);
    assert_eq!(is_fixed(&asking), Some(true));
    assert_eq!(asking.kept_defaults, values(&[]));
}

#[test]
fn the_documents_of_nodes_tell_their_values_whatever_the_file_says_now() {
    let checkout = Checkout::new();
    let older = format!("{SLURM}vars: {{ homes: local, production: false }}");
    let older = document(&compiled(&older), "compute-1").replace("prune: true", "keep_going: false");
    let newer = document(&compiled(SLURM), "compute-1");
    for text in [SLURM.to_owned(), format!("edition: 2027\n{SLURM}")] {
        let former = checkout.compile(&text, &values(&[])).former_defaults;
        assert_eq!(former.of_documents(&[&parsed(&older)]), of_slurm());
        assert_eq!(former.of_documents(&[&parsed(&newer)]), values(&[]));
    }
}

#[test]
fn an_upgraded_cluster_follows_the_links_of_its_trees_while_it_has_any() {
    const KEY: &str = "files.follow_links";
    let text = "cluster: a\nedition: 2027\ngroups: { a: { files: { /srv/site: { source: site } } } }";
    let checkout = Checkout::new();
    checkout.write("site/page", "text");
    let mut kept = FormerDefaults::read(&checkout.source(text), &Disk::within(None), &[]).of_stored_version();
    FormerDefaults::end_with_version(&mut kept);
    assert_eq!(kept, values(&[(KEY, "true")]));
    assert_eq!(checkout.compile(text, &kept).kept_defaults, values(&[]));

    std::os::unix::fs::symlink("page", checkout.0.path().join("site/link")).expect("a link");
    let follows = |text: &str, kept: &KeptDefaults| {
        let compiled = checkout.compile(text, kept);
        let document = super::common::rendered(&compiled, "a-1").document;
        (document.copies().any(|copy| copy.follows_links), compiled.kept_defaults.contains_key(KEY))
    };
    assert_eq!(follows(text, &kept), (true, true));
    assert_eq!(follows(&text.replace("site }", "site, follow_links: false }"), &kept), (false, false));
    assert_eq!(follows(text, &values(&[])), (false, false));
}

#[test]
fn a_stored_version_keeps_the_results_of_its_templates() {
    let checkout = Checkout::new();
    for (expression, former, today) in [
        (r"'a\nb\n' | indent(1) ~ '.'", "a\n b.", Some("a\n b\n.")),
        (r"'a\n' | regex_replace('a$', 'b')", "a\n", Some("b\n")),
        (r"'<a' | regex_replace('\\<', '-')", "<-a", Some("-a")),
        ("'a' | regex_replace('.*', 'b')", "b", Some("bb")),
        ("('a: off' | from_yaml).a ~ '.'", "off.", Some("False.")),
        ("{'b': 1, 'a': 2} | to_json", r#"{"a": 2, "b": 1}"#, Some(r#"{"b": 1, "a": 2}"#)),
        (r"{'a': 'b\n'} | to_nice_yaml", "a: \"b\\n\"\n", Some("a: 'b\n\n    '\n")),
        ("{'b': 1, 'a': 2} | tojson", r#"{"b": 1, "a": 2}"#, Some(r#"{"a": 2, "b": 1}"#)),
        ("('~' | urlencode) ~ ('/' | escape)", "%7E&#x2f;", Some("~/")),
        ("('7' > 10) ~ '.'", "True.", None),
        ("(2 | bool) ~ '.'", "True.", None),
        ("cut('a' | hash, 0, 4)", "ca97", None),
    ] {
        let template = serde_json::json!(format!("{{{{ {expression} }}}}"));
        for keys in [
            format!("files: {{ /f: {template} }}"),
            format!("vars: {{ v: {template} }}, files: {{ /f: '{{{{ vars.v }}}}' }}"),
        ] {
            let text = format!(
                "cluster: lab\nvars: {{ go: true }}\ngroups: {{ a: {{ {} }} }}",
                keys.replace("\"{{ ", "\"{{ '' if not vars.go else ")
            );
            let content = |file: Compiled| {
                let document = Document::parse(&document(&file, "a-1")).unwrap();
                String::from_utf8(document.file("/f").unwrap().content.clone()).unwrap()
            };
            let kept = FormerDefaults::read(&checkout.source(&text), &Disk::within(None), &[]).of_stored_version();
            assert_eq!(content(checkout.compile(&text, &kept)), former, "{text}");
            let compiled =
                super::common::compile_in(checkout.0.path(), "cluster.yaml", text.as_bytes(), None, &["local"]);
            assert_eq!(compiled.ok().map(content).as_deref(), today, "{text}");
        }
    }
}

#[test]
fn a_stored_version_has_no_bare_names_and_writes_the_word_none() {
    let checkout = Checkout::new();
    let text = "cluster: lab\nvars: { port: 81, other: '{{ port }}' }\n\
                groups: { a: { files: { /f: \"{{ port | default(80) }} {{ vars.other }} {{ 'a' | regex_search('b') }}.\" } } }";
    let kept = FormerDefaults::read(&checkout.source(text), &Disk::within(None), &[]).of_stored_version();
    for (kept, expected) in [(kept, "80 {{ port }} None."), (KeptDefaults::new(), "81 81 .")] {
        let document = parsed(&document(&checkout.compile(text, &kept), "a-1"));
        assert_eq!(String::from_utf8_lossy(&document.file("/f").unwrap().content), expected);
    }
}
