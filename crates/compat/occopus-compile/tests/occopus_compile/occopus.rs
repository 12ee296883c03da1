//! Tests the compilation of complete sets of Occopus files, and features that only they have.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::{Diagnostic, SourceMap, Tree, parse};
use muster_engine::compile::{Compiled, Options, Rejected, RenderFault, Source};
use muster_files::Disk;
use muster_occopus_compile::{Commands, CompiledExt as _, NodeDefinitions, Occopus, compile, infra_id, node_id};
use muster_provider::Factory;
use muster_types::ClusterName;

use super::common::{Local, compile_for, members, name, rendered, source, taken};

/// A text with these node definitions, on `local`.
fn small(infrastructure: &str, definitions: &str) -> Result<Compiled, Box<Rejected>> {
    let file = |path: &str, text: &str| Source { path: path.into(), text: text.into(), folder: PathBuf::new() };
    let definitions = [file("definitions.yaml", definitions)];
    let occopus = Occopus { definitions: NodeDefinitions::Given(&definitions), ..Occopus::default() };
    compile_for(file("infra.yaml", infrastructure), Some("local"), occopus)
}

fn messages(found: &[Diagnostic]) -> String {
    found.iter().fold(String::new(), |text, found| text + found.code + " " + &found.message + "\n")
}

fn sets() -> Vec<PathBuf> {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/occopus/tests/files");
    let folders = fs_err::read_dir(files).expect("the sets").map(|entry| entry.expect("a set").path());
    let infra = |folder: PathBuf| {
        let mut files = fs_err::read_dir(folder).expect("a set").map(|file| file.expect("a file").path());
        files.find(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("infra-")))
    };
    let mut sets: Vec<PathBuf> = folders.filter_map(infra).collect();
    sets.sort();
    sets
}

/// Names, scaling, order and checks of every set, as one table.
#[test]
fn the_sets_of_occopus_become_clusters() {
    let mut reported = String::new();
    for path in sets() {
        let compiled = taken(compile_for(source(&path), Some("local"), Occopus::default()));
        let warnings = compiled.warnings.len();
        writeln!(reported, "{} ({warnings} warnings)", compiled.spec.name.value).unwrap();
        for group in &compiled.spec.groups {
            let needs: Vec<&str> = group.needs.iter().map(|need| need.value.as_str()).collect();
            let bounds = group.population.bounds();
            let first = rendered(&compiled, &format!("{}-1", group.name));
            let outside = first.outside.expect("probes");
            writeln!(
                reported,
                "  {} {}..{} needs {needs:?}; ping {}, ports {:?}, urls {:?}, {} s; {} agent checks",
                group.name,
                bounds.min,
                bounds.max,
                outside.ping,
                outside.ports,
                outside.urls,
                outside.timeout.as_secs(),
                first.checks.len()
            )
            .unwrap();
        }
        let nodes = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        writeln!(reported, "  nodes {}", names.join(" ")).unwrap();
    }
    insta::assert_snapshot!(reported);
}

/// What a node is given is what its user would have seen under Occopus; the agent's document says the same.
#[test]
fn user_data_is_occopus_own() {
    for path in sets() {
        let compiled = taken(compile_for(source(&path), Some("local"), Occopus::default()));
        for node in compiled.desired(&BTreeMap::new(), &BTreeMap::new()) {
            let rendered = rendered(&compiled, node.name.as_str());
            let user_data = rendered.user_data.expect("user-data");
            assert!(rendered.document.text().starts_with("#cloud-config\n"), "{}", rendered.document.text());
            if let Some(own) = user_data.strip_prefix("#cloud-config\n") {
                assert!(rendered.document.text().ends_with(own), "{}\n{}", rendered.document.text(), user_data);
            }
        }
    }
}

#[test]
fn plug_ins_without_a_provider_are_refused() {
    for path in sets() {
        let rejected = compile_for(source(&path), None, Occopus::default()).expect_err("a plug-in");
        let found = rejected.diagnostics.iter().find(|found| found.is_error()).expect("an error");
        assert_eq!(found.code, "M0307", "{}", found.message);
        assert!(found.hint.contains("--provider") && found.hint.contains("local"), "{}", found.hint);
    }
}

#[test]
fn definitions_are_looked_for_and_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = "infra_name: a\nuser_id: u\nnodes: [{ name: n, type: t }]\n";
    let definitions = "'node_def:t':\n  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }\n    \
                       contextualisation: { type: cloudinit, context_template: { bootcmd: [ID] } }\n";
    let compile_with = |definitions| {
        let source = Source { path: "infra.yaml".into(), text: text.into(), folder: folder.path().to_owned() };
        compile_for(source, Some("local"), Occopus { definitions, ..Occopus::default() })
    };
    let command = |compiled: &Compiled| {
        let text = rendered(compiled, "n-1").document.text().to_owned();
        text.lines().last().expect("a line").trim().to_owned()
    };
    let rejected = compile_with(NodeDefinitions::Beside { imported: &[] }).expect_err("no definitions");
    let found = &rejected.diagnostics[0];
    assert!(found.code == "M0507" && found.hint.contains("--node-definitions FILE"), "{found:?}");
    let given = |id: &str| Source {
        path: format!("{id}.yaml"),
        text: definitions.replace("ID", id).into(),
        folder: PathBuf::new(),
    };
    let imported = [given("first"), given("last")];
    // Of two imports of one type the later stands; a file beside the infrastructure wins over both.
    assert_eq!(command(&taken(compile_with(NodeDefinitions::Beside { imported: &imported }))), "- last");
    fs_err::create_dir(folder.path().join("nodes")).expect("a folder");
    fs_err::write(folder.path().join("nodes/node_definitions.yaml"), definitions.replace("ID", "beside"))
        .expect("a file");
    assert_eq!(command(&taken(compile_with(NodeDefinitions::Beside { imported: &imported }))), "- beside");
    assert_eq!(command(&taken(compile_with(NodeDefinitions::Given(&imported[..1])))), "- first");
    let other = folder.path().join("other.yaml");
    fs_err::write(&other, definitions.replace("ID", "named")).expect("a file");
    assert_eq!(command(&taken(compile_with(NodeDefinitions::File(&other)))), "- named");
}

#[test]
fn infrastructures_of_one_name_live_side_by_side() {
    let definitions = "'node_def:t':\n  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }\n    \
                       contextualisation: { type: cloudinit, context_template: { bootcmd: ['{{infra_name}} {{infra_id}} {{node_id}}'] } }\n";
    let file = |path: &str, text: &str| Source { path: path.into(), text: text.into(), folder: PathBuf::new() };
    let definitions = [file("definitions.yaml", definitions)];
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(Local)];
    let compile_as = |name: Option<&ClusterName>, infra_id: Option<&str>| {
        let occopus = Occopus { definitions: NodeDefinitions::Given(&definitions), infra_id, ..Occopus::default() };
        let source = file("infra.yaml", "infra_name: a\nuser_id: u\nnodes: [{ name: n, type: t }]\n");
        let provider = Some("local");
        let options = Options {
            provider,
            image: None,
            name,
            agent: None,
            profiles: &[],
            factories: &factories,
            files: &Disk::within(None),
        };
        taken(compile(source, &options, occopus).map_err(Box::new))
    };
    let plain = compile_as(None, None);
    let id = infra_id(&ClusterName::new("a").unwrap());
    assert_eq!(plain.occopus().expect("an infrastructure").infra_id, id);
    let text = rendered(&plain, "n-1").document.text().to_owned();
    assert!(text.contains(&format!("a {id} {}", node_id(&id, &name("n-1")))), "{text}");
    let other = ClusterName::new("other").unwrap();
    let named = compile_as(Some(&other), Some("micado_worker_infra"));
    assert_eq!(named.spec.name.value, other);
    let text = rendered(&named, "n-1").document.text().to_owned();
    assert!(
        text.contains(&format!("a micado_worker_infra {}", node_id("micado_worker_infra", &name("n-1")))),
        "{text}"
    );
    assert_ne!(infra_id(&other), id);
}

const CLOUD: &str = "resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }";

fn one(rest: &str) -> Result<Compiled, Box<Rejected>> {
    small("infra_name: a\nuser_id: u\nnodes: [{ name: n, type: t }]\n", &format!("'node_def:t':\n  - {CLOUD}\n{rest}"))
}

#[test]
fn unsupported_features_are_refused_by_name() {
    let chef = "    config_management: { type: chef, endpoint: e, run_list: [r] }\n";
    let rejected = one(chef).expect_err("refused");
    let reported = messages(&rejected.diagnostics);
    assert!(reported.contains("`n` is configured by Chef"), "{reported}");
    assert!(rejected.diagnostics.iter().all(|found| found.span.is_some()));
    let text = |text: &str| format!("    contextualisation: {{ type: cloudinit, context_template: \"{text}\" }}\n");
    let rejected = one(&text("#include\\nhttp://a/b\\n")).expect_err("refused");
    assert!(messages(&rejected.diagnostics).contains("has a part `#include`"), "{}", messages(&rejected.diagnostics));
    // All that puppet_solo does is to hand variables to templates.
    let puppet = "    config_management: { type: puppet_solo, manifests: [m, n] }\n    contextualisation: { type: cloudinit, \
                  context_template: { runcmd: ['puppet {{puppet.manifests}}'] } }\n";
    let compiled = taken(one(puppet));
    assert!(rendered(&compiled, "n-1").document.text().contains("puppet m n"));
}

#[test]
fn scripts_are_run_once_and_other_texts_are_put_where_cloud_init_puts_them() {
    let text = |text: &str| {
        taken(one(&format!("    contextualisation: {{ type: cloudinit, context_template: \"{text}\" }}\n")))
    };
    let compiled = text("#!/bin/sh\\necho {{name}} > /root/name\\n");
    let script = rendered(&compiled, "n-1");
    assert_eq!(
        script.user_data.as_deref(),
        Some("#!/bin/sh\necho n > /root/name"),
        "a last line break goes, as Jinja2 has it"
    );
    assert!(
        script.document.text().contains("/var/lib/cloud/instance/scripts/part-001 # "),
        "{}",
        script.document.text()
    );
    let other = rendered(&text("#!/bin/sh\\necho other\\n"), "n-1");
    let command = |document: &str| document.lines().find(|line| line.contains("part-001 #")).map(str::to_owned);
    assert_ne!(command(script.document.text()), command(other.document.text()), "another script is another command");
    let plain = text("hello {{name}}");
    assert!(messages(&plain.warnings).contains("neither a cloud-config nor a script"), "{}", messages(&plain.warnings));
    assert!(rendered(&plain, "n-1").document.text().contains("hello n"));
}

/// Knows one command.
#[derive(Debug)]
struct Whoami;

impl Commands for Whoami {
    fn output(&self, command: &str) -> Option<Result<String, String>> {
        match command {
            "id -un" => Some(Ok("ann".to_owned())),
            "false" => Some(Err("it ended with exit status: 1".to_owned())),
            _ => None,
        }
    }
}

#[test]
fn commands_are_named_before_they_are_run() {
    let text = |command: &str| {
        format!(
            "    contextualisation: {{ type: cloudinit, context_template: {{ runcmd: [\"w {{{{cmd('{command}')}}}}\"] }} }}\n"
        )
    };
    let mut compiled = taken(one(&text("id -un")));
    assert!(
        messages(&compiled.warnings).contains("a template runs `id -un` on this machine"),
        "{}",
        messages(&compiled.warnings)
    );
    assert!(rendered(&compiled, "n-1").document.text().contains("- w <output of id>"), "nothing is run to look at it");
    compiled.set_commands(Arc::new(Whoami));
    assert!(rendered(&compiled, "n-1").document.text().contains("- w ann"));
    let mut compiled = taken(one(&text("false")));
    compiled.set_commands(Arc::new(Whoami));
    let RenderFault::Bad(found) = compiled.render(&name("n-1"), &members(&compiled)).expect_err("it fails") else {
        panic!("nobody is waited for")
    };
    assert!(
        messages(&found).contains("`cmd` cannot run `false`: it ended with exit status: 1"),
        "{}",
        messages(&found)
    );
}

#[test]
fn parts_of_user_data_are_done_as_cloud_init_does_them() {
    let template = "Content-Type: multipart/mixed; boundary=B\\nMIME-Version: 1.0\\n\\n--B\\nContent-Type: text/cloud-config\\n\\n\
                    packages: [vim]\\nruncmd: [first]\\n--B\\nContent-Type: text/cloud-config\\n\\nruncmd: [second]\\n--B\\n\
                    Content-Type: text/x-shellscript\\n\\n#!/bin/sh\\necho {{name}}\\n--B\\nContent-Type: text/x-shellscript\\n\
                    Content-Disposition: attachment; filename=zero.sh\\n\\n#!/bin/sh\\n--B\\nContent-Type: text/cloud-boothook\\n\\n\
                    #!/bin/sh\\ntouch /run/hook\\n--B--\\n";
    let text = format!("    contextualisation: {{ type: cloudinit, context_template: \"{template}\" }}\n");
    let document = rendered(&taken(one(&text)), "n-1").document.text().to_owned();
    let (tree, _) = parse(&mut SourceMap::default(), "document", &document);
    let tree = tree.expect("YAML");
    let items = |key: &str| tree.get(key).and_then(Tree::as_seq).map_or(0, <[Tree]>::len);
    assert_eq!(
        (items("packages"), items("runcmd"), items("write_files"), items("bootcmd")),
        (1, 3, 2, 1),
        "{document}"
    );
    let commands = tree.get("runcmd").and_then(Tree::as_seq).expect("commands");
    let commands: Vec<&str> = commands.iter().filter_map(Tree::as_str).collect();
    // Cloud-init runs scripts in the order of their names, and that of `runcmd` is one of them.
    assert!(commands[0].starts_with("/var/lib/cloud/instance/scripts/part-003 # "), "{commands:?}");
    assert_eq!(commands[1], "second", "a later cloud-config's key takes the place of an earlier one's");
    assert!(commands[2].starts_with("/var/lib/cloud/instance/scripts/zero.sh # "), "{commands:?}");
    assert!(document.contains("touch /run/hook"), "{document}");
    let only = format!(
        "    contextualisation: {{ type: cloudinit, context_template: \"{}\" }}\n",
        template.replace("text/cloud-boothook", "text/part-handler")
    );
    let rejected = one(&only).expect_err("refused");
    assert!(messages(&rejected.diagnostics).contains("has a part `text/part-handler`"));
}

#[test]
fn logins_to_databases_are_tried_from_outside() {
    let health = "    health_check: { ping: False, mysqldbs: [{ name: app, user: u, pass: \"{{variables.p}}\" }] }\n";
    let infra = "infra_name: a\nuser_id: u\nvariables: { p: hush }\nnodes: [{ name: n, type: t }]\n";
    let compiled = taken(small(infra, &format!("'node_def:t':\n  - {CLOUD}\n{health}")));
    let outside = rendered(&compiled, "n-1").outside.expect("probes");
    let [login] = outside.databases.as_slice() else { panic!("{outside:?}") };
    assert_eq!((login.to_string().as_str(), login.password.expose().as_str()), ("database app as u", "hush"));
    assert!(!format!("{outside:?}").contains("hush"));
}

#[test]
fn a_description_that_is_kept_or_posted_reads_no_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("secret");
    fs_err::write(&path, "hush").expect("a file");
    let text = format!(
        "infra_name: a\nuser_id: u\nvariables: {{ v: !text_import {{ url: \"file://{}\" }} }}\n\
         nodes: [{{ name: n, type: t }}]\n",
        path.display()
    );
    let definitions = [Source {
        path: "nodes.yaml".into(),
        text: format!("'node_def:t':\n  - {CLOUD}\n").into(),
        folder: PathBuf::new(),
    }];
    let compile_with = |imports| {
        let source = Source { path: "infra.yaml".into(), text: text.clone().into(), folder: PathBuf::new() };
        let occopus = Occopus { definitions: NodeDefinitions::Given(&definitions), imports, ..Occopus::default() };
        compile_for(source, Some("local"), occopus)
    };
    let rejected = compile_with(false).expect_err("refused");
    assert!(
        messages(&rejected.diagnostics).contains("imports are not allowed in this file"),
        "{}",
        messages(&rejected.diagnostics)
    );
    taken(compile_with(true));
}

#[test]
fn several_ways_to_make_a_node_take_turns() {
    let way = |word: &str, region: &str| {
        format!(
            "  - {}\n    contextualisation: {{ type: cloudinit, context_template: {{ runcmd: [{word}] }} }}\n",
            CLOUD.replace("regionname: r", &format!("regionname: {region}"))
        )
    };
    let definitions = format!("'node_def:t':\n{}{}{}", way("one", "r"), way("two", "r"), way("other", "s"));
    let infra =
        "infra_name: a\nuser_id: u\nnodes: [{ name: n, type: t, scaling: { min: 4 }, filter: { regionname: r } }]\n";
    let compiled = taken(small(infra, &definitions));
    let words = (1..=4).map(|index| {
        let text = rendered(&compiled, &format!("n-{index}")).document.text().to_owned();
        text.lines().last().expect("a line").trim().to_owned()
    });
    assert_eq!(words.collect::<Vec<_>>(), ["- one", "- two", "- one", "- two"]);
}

#[test]
fn nodes_wait_for_addresses_and_follow_them() {
    let definitions = format!(
        "'node_def:m':\n  - {CLOUD}\n'node_def:w':\n  - {CLOUD}\n    contextualisation: {{ type: cloudinit, context_template: \
         {{ runcmd: [\"join {{{{getip('m')}}}} {{{{getipall('m')}}}}\"] }} }}\n"
    );
    let infra = "infra_name: a\nuser_id: u\nnodes:\n  - &M { name: m, type: m, scaling: { min: 2 } }\n  - &W { name: w, type: w }\n\
                 dependencies: [[ *W, *M ]]\n";
    let compiled = taken(small(infra, &definitions));
    let mut members = members(&compiled);
    let document =
        |members: &_| compiled.render(&name("w-1"), members).map(|rendered| rendered.document.text().to_owned());
    let before = document(&members).expect("addresses");
    assert!(before.contains("join 10.0.0.1 ['10.0.0.1', '10.0.0.2']"), "{before}");
    members.0.get_mut(&name("m-1")).unwrap().addresses.clear();
    match document(&members) {
        Err(RenderFault::Waiting(names)) => assert_eq!(names, BTreeSet::from([name("m-1")])),
        other => panic!("{other:?}"),
    }
    members.0.get_mut(&name("m-1")).unwrap().addresses.push([10, 0, 0, 9].into());
    assert_eq!(document(&members).expect("addresses"), before.replace("10.0.0.1", "10.0.0.9"));
}

#[test]
fn values_that_cannot_be_meant_are_objections() {
    let objections = |template: &str| {
        let given = format!("    contextualisation: {{ type: cloudinit, context_template: {template} }}\n");
        messages(&taken(one(&given)).objections(|| None))
    };
    for (template, expected) in [
        ("{ users: [{ name: ann, ssh_authorized_keys: [./id.pub] }] }", "is a path, and not a key"),
        ("{ users: [{ name: ann, passwd: hunter2 }] }", "`passwd` is no hash"),
        (r##"{ write_files: [{ path: /opt/run, content: "#!/bin/sh\r\nls\r\n" }] }"##, "(CRLF)"),
    ] {
        let found = objections(template);
        assert!(found.contains(expected), "{template}: {found}");
    }
    assert_eq!(objections(r#"{ ssh_authorized_keys: ["{{cmd('cat id.pub')}}"] }"#), "");
    for path in sets() {
        let compiled = taken(compile_for(source(&path), Some("local"), Occopus::default()));
        assert_eq!(messages(&compiled.objections(|| None)), "", "{}", path.display());
    }
}

/// Cloud-init runs them all, whatever becomes of each, and Occopus looks at the checks alone.
#[test]
fn commands_that_fail_stop_nothing() {
    let given = |template: &str| {
        let given = format!("    contextualisation: {{ type: cloudinit, context_template: {template} }}\n");
        rendered(&taken(one(&given)), "n-1").document.text().to_owned()
    };
    let mark = "muster:\n  prune: true\n  keep_going: true\n";
    assert!(given("{ runcmd: [ls] }").contains(mark));
    assert!(given("\"#cloud-config\\nruncmd: [ls]\"").contains(mark));
    assert!(given("\"#!/bin/sh\\nls\"").contains(mark));
    assert!(!given("{ write_files: [] }").contains("keep_going"), "there is nothing that could fail");
    assert!(
        !given("{ runcmd: [ls], muster: { keep_going: false } }").contains("keep_going: true"),
        "unless the file wants it"
    );
}

/// The output of a template is in no file, so its mistakes are reported at the position of the template.
#[test]
fn mistakes_in_texts_are_reported_at_their_lines() {
    let literal = |text: &str| {
        let text = text.replace('\n', "\n        ");
        one(&format!("    contextualisation:\n      type: cloudinit\n      context_template: |\n        {text}\n"))
    };
    let config = "#cloud-config\nhostname: {{name}}\nusers:\n  - default\nruncmd:\n  - echo {{name}}\n";
    let line = |found: &Diagnostic, sources: &SourceMap| {
        let span = found.span.expect("a place");
        (sources.name(span.source).to_owned(), sources.line_column(span).0)
    };
    let at = |text: &str, wanted: &str| match literal(text) {
        Ok(compiled) => {
            let found = compiled.warnings.iter().find(|found| found.message.contains(wanted));
            line(found.unwrap_or_else(|| panic!("{}", messages(&compiled.warnings))), &compiled.sources)
        }
        Err(rejected) => {
            let found = rejected.diagnostics.iter().find(|found| found.message.contains(wanted));
            line(found.unwrap_or_else(|| panic!("{}", messages(&rejected.diagnostics))), &rejected.sources)
        }
    };
    // The text begins in line 6.
    let file = |line| ("definitions.yaml".to_owned(), line);
    assert_eq!(at(&format!("{config}nonsense: 1"), "nonsense"), file(12));
    assert_eq!(at(&format!("{config}write_files: foo"), "write_files"), file(12));
    assert_eq!(
        at("#cloud-config-archive\n- type: text/cloud-config\n  content: |\n    nonsense: 1", "nonsense").0,
        "definitions.yaml"
    );
    let changed = at("#cloud-config\nwrite_files: {{name}}", "write_files");
    assert_eq!(changed, file(6), "a line that templates changed is told at the beginning");
    taken(literal(config));
}

/// An address of a node that is made only later would never come.
#[test]
fn a_cycle_of_addresses_is_reported() {
    let definitions = format!(
        "'node_def:m':\n  - {CLOUD}\n    contextualisation: {{ type: cloudinit, context_template: \
         {{ runcmd: [\"see {{{{getip('w')}}}}\"] }} }}\n'node_def:w':\n  - {CLOUD}\n"
    );
    let infra = "infra_name: a\nuser_id: u\nnodes:\n  - &M { name: m, type: m }\n  - &W { name: w, type: w }\n\
                 dependencies: [[ *W, *M ]]\n";
    let rejected = small(infra, &definitions).expect_err("a circle");
    assert!(messages(&rejected.diagnostics).contains("M0318"), "{}", messages(&rejected.diagnostics));
}

#[test]
fn containers_run_their_command_with_its_environment() {
    let definitions = "'node_def:t':\n  - resource: { type: docker, endpoint: e, origin: o, image: hello, tag: latest }\n    \
                       contextualisation: { type: docker, env: [\"message=it's {{variables.word}}\", nothing], command: \"echo 'a b'  c\" }\n";
    let infra = "infra_name: a\nuser_id: u\nvariables: { word: me }\nnodes: [{ name: n, type: t }]\n";
    let compiled = taken(small(infra, definitions));
    let reported = messages(&compiled.warnings);
    assert!(reported.contains("without the image `hello`") && reported.contains("this sets no variable"), "{reported}");
    let given = rendered(&compiled, "n-1");
    assert!(
        given.document.text().contains(r"'message=it'\\''s me' 'echo' 'a b' 'c'")
            || given.document.text().contains(r"'message=it'\''s me' 'echo' 'a b' 'c'"),
        "{}",
        given.document.text()
    );
    let user_data = given.user_data.expect("what Docker would be told");
    assert!(user_data.contains("message=it's me"), "{user_data}");
    assert_eq!(given.checks.len(), 1);
    let bad = definitions.replace("echo 'a b'  c", "/root/start.sh now");
    let rejected = small(infra, &bad).expect_err("it is in the image");
    let reported = messages(&rejected.diagnostics);
    assert!(reported.contains("runs `/root/start.sh`, which exists only in the image `hello`"), "{reported}");
    let bad = definitions.replace("echo 'a b'  c", "echo 'a");
    let rejected = small(infra, &bad).expect_err("no command");
    assert!(messages(&rejected.diagnostics).contains("cannot be run as the command"));
}

#[test]
fn cluster_files_are_not_taken_for_infrastructures() {
    let text = "cluster: infra\nvars: { infra_name: x }\ngroups: { web: {} }\n";
    let source = Source { path: "cluster.yaml".into(), text: text.into(), folder: PathBuf::new() };
    assert!(taken(compile_for(source, None, Occopus::default())).occopus().is_none());
}
