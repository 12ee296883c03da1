//! Services, voters and the expiry change only as the shown plan says.

use std::collections::BTreeMap;

use muster_cloud_sim::dice::Dice;
use muster_testkit::{assert_says, scenarios};
use serde_json::Value;

use crate::Lab;

/// Long, so that nothing moves on a busy machine.
const FAILOVER: &str = "failover: { lease: 10s, voters: n-1 }";

fn describe_services(lab: &Lab, services: &BTreeMap<&str, usize>, rest: &str) {
    let service = |(name, version)| {
        format!("{name}: {{ nodes: n-1, watch: 0s, command: 'echo {version} >> /shared/{name}; exec sleep 9999' }}")
    };
    let services: Vec<String> = services.iter().map(service).collect();
    lab.describe("count: 1..2", &format!("{FAILOVER}\nservices: {{ {} }}\n{rest}", services.join(", ")));
}

/// Each service with the token of its current start.
fn service_starts(lab: &Lab) -> BTreeMap<String, Value> {
    let listed = lab.muster("service ls --json").json();
    let services = listed["services"].as_array().unwrap().iter();
    services.map(|service| (service["name"].as_str().unwrap().to_owned(), service["fence"].clone())).collect()
}

fn end_of_cluster(lab: &Lab) -> Option<String> {
    lab.muster("ls --json").json()["clusters"][0]["ends_at"].as_str().map(str::to_owned)
}

scenarios! {
    "plans.scenarios.md":
    the_hash_covers_definitions_and_a_removal_needs_confirmation,
    drift_lists_what_the_plan_would_change,
}

#[test]
fn after_random_edits_exactly_the_services_in_the_shown_plan_change() {
    let (lab, dice) = (Lab::new(), Dice::new(7));
    let mut services = BTreeMap::from([("stable", 0), ("a", 0)]);
    describe_services(&lab, &services, "");
    assert_says(&lab.muster("up").success(), "add voters: n-1, with leases of 10000 ms");
    let mut changes = 0;
    for step in 1..=12 {
        let name = dice.pick(&["a", "b"]);
        if dice.once_in(3) {
            services.remove(name)
        } else {
            services.insert(name, step)
        };
        describe_services(&lab, &services, "");
        let command = dice.pick(&["up", "up", "scale n=1", "scale n=2", "start", "node start n-1", "upgrade"]);
        let before = service_starts(&lab);
        let output = lab.muster(&format!("{command} --yes")).success();
        let after = service_starts(&lab);
        let applies_edits = command == "up" || command.starts_with("scale");
        for name in ["stable", "a", "b"] {
            let verb = match (before.get(name), after.get(name)) {
                (before, after) if before == after => None,
                (None, _) => Some("add"),
                (_, None) => Some("remove"),
                _ => Some("update"),
            };
            let is_shown = |verb: &&str| output.stderr.contains(&format!("{verb} service {name}:"));
            assert_eq!(["add", "update", "remove"].into_iter().find(is_shown), verb, "{name}: {output}");
            assert!(applies_edits || verb.is_none(), "{output}");
            changes += usize::from(verb.is_some());
        }
        if applies_edits {
            lab.muster("plan --detailed-exitcode").success();
        }
    }
    assert!(changes >= 3, "only {changes} changes");
}

#[test]
fn provider_and_expiry_of_up_are_remembered_and_start_ignores_edits() {
    let lab = Lab::new();
    let describe = |text: &str, rest: &str| {
        lab.describe(
            &format!("count: 1..2, files: {{ /etc/text: {{ content: '{text} {{{{ secrets.word | length }}}}' }} }}"),
            &format!("provider: qemu\nsecrets: {{ word: 'file:word' }}\n{rest}"),
        );
    };
    describe("old", "");
    lab.sandbox.write("word", "first-word");
    lab.muster("up --provider local --expires 2h").success();
    for command in ["plan --detailed-exitcode", "up", "scale n=2"] {
        lab.muster(command).success();
        assert!(end_of_cluster(&lab).is_some(), "{command}");
    }
    assert_says(&lab.muster("plan --provider file"), "nodes of `qemu`");
    // As commit 9ac127e has recorded the option.
    let state = rusqlite::Connection::open(lab.sandbox.state().join("muster.db")).unwrap();
    assert_eq!(state.execute("UPDATE cluster SET record = json_remove(record, '$.term.given_ms')", []), Ok(1));
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("up --expires 2h").success();
    lab.muster("extend 7d").success();
    let extended = end_of_cluster(&lab);
    describe("new", "expires: 1h\nhealing: false");
    lab.sandbox.write("word", "a-longer-word");
    assert_says(&lab.muster("up").exits(64), "the secret `word` has a new value");
    for command in ["stop", "start"] {
        lab.muster(command).success();
    }
    assert_eq!(lab.shell("n-1", "cat /etc/text").success().stdout.trim(), "old 10");
    assert_says(&lab.muster("scale n=1 --yes").success(), "healing is switched off");
    assert_says(&lab.muster("up").exits(64), "update expiry: the cluster is removed in 1h (loses data)");
    assert_eq!(end_of_cluster(&lab), extended);
    lab.muster("up --yes").success();
    assert!(end_of_cluster(&lab) < extended);
    lab.muster("plan --saved --detailed-exitcode").success();
}
