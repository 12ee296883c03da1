//! Tests the messages for mistakes in rules and features of recipes, and for settings that built-in recipes refuse.

use super::common::{compile_beside, try_beside};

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
        ("when: is_public", "when: '{{ vars.mode }}'", "no such variable"),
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
