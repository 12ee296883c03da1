//! Tests the messages for mistakes in rules and features of recipes, and for settings that built-in recipes refuse.

use super::common::{compile_beside, compile_in, try_beside};

const APP: &str = "cluster: shop\ngroups: { a: { recipe: app } }\n";
const RULES: &str = "
vars:
  text: { type: text, default: one }
  schema: { type: number, default: 1, irreversible: it migrates the database }
check: { source: check.sh }
";
const FEATURE: &str = r#"
vars: { mode: { type: text, default: plain } }
let:
  is_public: "{{ vars.mode == 'public' and provider == 'local' }}"
  unused: "{{ fail('nothing uses this value') }}"
cloud_init: { runcmd: ["echo ports {{ group.ports | join(' ') }}"] }
features:
  web:
    when: is_public
    files: { /etc/web-file: { source: text } }
    ports: [8123]
"#;

const SLURM: &str = include_str!("../../../../../examples/slurm-group.yaml");
const MONITOR: &str = "cluster: lab\ngossip: { metrics_port: 9400 }\nvars: { VARS }\ngroups:\n  \
                       monitor: { recipe: [RECIPES], image: debian-12 }\n  front: { recipe: proxy/server, image: debian-12 }\n";
const ROUTE: &str = "{ host: Lab.example, group: monitor, port: 9090 }";
const GUARDED: &str = "proxy/backend, monitoring/server";

#[track_caller]
fn assert_refused(recipes: &[(&str, &str)], file: &str, words: &str) {
    let Err(rejected) = try_beside(recipes, file) else { panic!("accepted instead of `{words}`") };
    let found = rejected.diagnostics;
    let mut texts = found.iter().flat_map(|one| [&one.message, &one.label, &one.hint]);
    assert!(texts.any(|text| text.contains(words)), "expected `{words}`: {found:#?}");
}

fn app(recipe: &str) -> [(&str, &str); 3] {
    [("app/recipe.yaml", recipe), ("app/check.sh", "true\n"), ("app/text", "text\n")]
}

#[test]
fn mistakes_in_rules_are_refused() {
    compile_beside(&app(RULES), APP);
    for (right, wrong, message) in [
        ("check:", "together: [txet]\ncheck:", "did you mean `text`"),
        ("it migrates the database", "true", "say why"),
        ("source: check.sh", "timeout: 1m", "name a shell script"),
    ] {
        assert_refused(&app(&RULES.replace(right, wrong)), APP, message);
    }
}

#[test]
fn mistakes_in_conditions_and_values_are_refused() {
    compile_beside(&app(FEATURE), APP);
    for (right, wrong, message) in [
        ("when: is_public", "when: is_pubilc", "did you mean `is_public`"),
        ("when: is_public", "description: pages", "when: backups"),
        ("when: is_public", "when: '{{ vars.mode }} or {{ x }}'", "without braces"),
        ("vars.mode ==", "node.name ==", "cannot be decided"),
        ("source: text", "source: text, when: mode", "a second condition"),
        ("unused:", "mode:", "both a variable"),
        ("group.ports", "let.unused", "nothing uses this value"),
        ("features:", "starts: ['ssh*']\nfeatures:", "not a unit"),
    ] {
        assert_refused(&app(&FEATURE.replace(right, wrong)), APP, message);
    }
}

#[test]
fn settings_that_would_leave_a_port_open_or_an_alert_unsent_are_refused() {
    let routes = |more: &str| format!("routes: [{}]", ROUTE.replace(" }", more));
    for (vars, recipes, message) in [
        (routes(" }"), "monitoring/server", "clients could bypass the route lab.example"),
        (String::new(), GUARDED, "no route leads to `monitor`"),
        (routes(", users: [eva] }"), GUARDED, "admits `eva`, which is no login"),
        (routes(", users: [admin], login: false }"), GUARDED, "has `users`, but no login"),
        (format!("routes: [{ROUTE}, {}]", ROUTE.to_lowercase()), GUARDED, "there are two routes for lab.example"),
        (routes(" }") + ", logins: [{ name: eva, secret: eva }]", GUARDED, "the login `eva` needs one password"),
        (String::new(), "monitoring/server, monitoring/alerts", "no alert would reach anybody"),
        ("webhooks: [chat]".to_owned(), "monitoring/server, monitoring/alerts", "there is no secret `chat`"),
        (String::new(), "monitoring/usage", "add `monitoring/node`"),
        (String::new(), "galaxy/server] }\n  editor: { recipe: [galaxy/editor", "put `proxy/backend` before"),
    ] {
        assert_refused(&[], &MONITOR.replace("VARS", &vars).replace("RECIPES", recipes), message);
    }
}

#[test]
#[ignore = "soak long"]
fn settings_of_slurm_that_cannot_work_are_refused() {
    for (right, wrong, message) in [
        ("production: true", "production: false", "needs the settings for production"),
        ("state_folder: /srv/slurm", "state_folder: /var/jobs", "has to outlast the head"),
        ("path: /opt/software", "path: /scratch/software", "overlap"),
        ("uid: 2002", "uid: 2001", "both have the id 2001"),
        ("mpi: true", "shared_home: true", "cannot be combined"),
    ] {
        assert_refused(&[], &SLURM.replace(right, wrong), message);
    }
}

/// The messages for a group with these `files`, after a script has prepared the folder of the cluster file.
fn messages_for_files(script: &str, files: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let prepared = std::process::Command::new("sh").args(["-ec", script]).current_dir(folder.path()).status();
    assert!(prepared.expect("there is a shell").success());
    let text = format!("cluster: shop\ngroups:\n  a:\n    files: {files}\n");
    let Err(rejected) = compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local"]) else {
        panic!("accepted: {script}")
    };
    let messages = rejected.diagnostics.iter().map(|found| format!("{}; {}\n", found.message, found.hint));
    messages.collect::<Vec<_>>().concat()
}

#[test]
fn a_tree_is_copied_completely_or_refused_with_the_cause() {
    for (script, words) in [
        ("ln -s .. site/old/up", "`site/old/up` is a link to a folder that contains it"),
        ("ln -s ../.. site/old/out", "`site/old/out` is a link to a folder that contains it"),
        ("ln -s a site/b; ln -s b site/a", "`site/a` cannot be read: filesystem loop"),
        ("ln -s gone site/a", "`site/a` cannot be read: it is a link to `gone`, which does not exist"),
        ("mkdir -p site/$(seq -s / 65)", "`site` has more than 64 levels of folders"),
        ("truncate -s 2049M site/old/image", "`site/old/image` is larger than 2 GiB"),
        ("cd site; seq 17 | xargs truncate -s 1G", "`site` has more than 16 GiB"),
    ] {
        let script = format!("mkdir -p site/old; touch site/index.html; {script}");
        let messages = messages_for_files(&script, "{ /srv/site: { source: site } }");
        assert!(messages.contains(words) && messages.lines().count() == 1, "{script}: {messages}");
    }
}

#[test]
fn a_folder_of_templates_needs_names_in_utf_8() {
    let script = r#"mkdir site; touch site/index.html "$(printf 'site/caf\351.html')""#;
    let messages = messages_for_files(script, "{ /srv/site: { template: site } }");
    assert!(messages.contains(r"the name `caf\xe9.html` in it is not UTF-8"), "{messages}");
}

#[test]
fn an_entry_behind_a_link_of_a_tree_is_refused() {
    for entry in ["own", "{ absent: true }", "{ lines: [own] }", "{ source: site }"] {
        let files = format!("{{ /srv/site/now/conf: {entry}, /srv/site: {{ source: site }} }}");
        let messages = messages_for_files("mkdir -p site/v1; touch site/v1/conf; ln -s v1 site/now", &files);
        assert!(messages.contains("`/srv/site/now/conf` lies behind `/srv/site/now`"), "{entry}: {messages}");
    }
}

#[test]
fn what_templates_give_is_counted_while_they_are_rendered() {
    let each = r#"{ "/srv/{{ item }}": { source: big, each: "{{ range(2000) | list }}" } }"#;
    let messages = messages_for_files("truncate -s 60000 big", each);
    assert!(messages.contains("the templates for one node give more than 64 MiB"), "{messages}");

    let script = r#"mkdir site; for n in $(seq 1000); do echo '{{ "x" * 8000000 }}' > site/$n; done"#;
    let messages = messages_for_files(script, "{ /srv/site: { template: site } }");
    assert!(messages.contains("the templates for one node give more than 64 MiB"), "{messages}");
}

#[test]
fn too_many_steps_are_named_by_their_kind() {
    let users: Vec<String> =
        (0..=muster_cloudinit::STEPS_MAX / 2).map(|number| format!("{{ name: u{number} }}")).collect();
    let file = format!("cluster: shop\ngroups: {{ a: {{ cloud_init: {{ users: [{}] }} }} }}\n", users.join(", "));
    assert_refused(&[], &file, "of them for users");
}

#[test]
fn a_variable_that_no_program_can_get_is_named() {
    let command = format!("{{ command: env, env: {{ BIG: {} }} }}", "x".repeat(150_000));
    let document = muster_cloudinit::parse_document(&format!("runcmd: [{command}]")).unwrap();
    assert!(document.warnings[0].message.starts_with("`BIG` has 147 KiB"), "{:?}", document.warnings);
}
