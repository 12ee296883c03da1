//! Schedules from the command line and from cluster files, and retries through the interface of `CQueue`.

use muster_testkit::{PATIENCE, Sandbox, require_nodes, wait_for};
use serde_json::{Value, json};

use crate::{Serving, curl, new_sandbox, utf8};

const FILE: &str = r#"cluster: lab
vars: { size: 2 }
groups: { web: {} }
schedules:
  render:
    cron: "@yearly"
    zone: Europe/Budapest
    overlap: replace
    command: [render, "{{.}}"]
    image: tools:1
    env: { LEVEL: full }
    cwd: /srv
    input: s3://lab/raw.csv
    output: ["{{.}}.png:s3://lab/"]
    timeout: 2h
    retry: [3, "exit:75=5"]
    array: 1-10
    cpus: "{{ vars.size }}"
    memory: 2G
    gpus: 1
    need: { license: 1 }
    label: { group: web }
    queue: nightly
    priority: -5
    after: group:import
    group: frames
    delay: 10m
    deadline: 6h
    limit: database=5
    unique: frames
    keep: 30d
"#;
const OPTIONS: &str = "task schedule add render @yearly --zone Europe/Budapest --overlap replace --image tools:1 \
    --env LEVEL=full --cwd /srv --input s3://lab/raw.csv --output {{.}}.png:s3://lab/ --timeout 2h --retry 3 --retry exit:75=5 \
    --array 1-10 --cpus 2 --memory 2G --gpus 1 --need license=1 --label group=web --queue nightly --priority -5 \
    --after group:import --group frames --delay 10m --deadline 6h --limit database=5 --unique frames --keep 30d -- render {{.}}";

fn schedules(sandbox: &Sandbox, count: usize) -> Vec<Value> {
    wait_for("the schedules", PATIENCE, || {
        let listed = sandbox.muster(&["task", "schedule", "ls", "--json"]).success().json();
        listed["schedules"].as_array().filter(|all| all.len() == count).cloned()
    })
}

fn state(sandbox: &Sandbox) -> Value {
    let status = sandbox.muster(&["status", "--json"]).json();
    status["conditions"].as_array().unwrap().iter().find(|found| found["kind"] == "schedule").unwrap()["state"].clone()
}

#[test]
fn a_schedule_of_a_file_equals_that_of_the_command_and_ends_with_its_cluster() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", FILE);
    let plan = sandbox.muster(&["plan"]).success();
    assert!(plan.stdout.contains("schedule render"), "{plan}");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
    assert_eq!(state(&sandbox), "warning");

    let serving = Serving::start(&sandbox, &[]);
    sandbox.muster(&OPTIONS.split(' ').collect::<Vec<_>>()).success();
    let [mut of_file, of_command] = <[Value; 2]>::try_from(schedules(&sandbox, 2)).unwrap();
    assert_eq!((&of_file["name"], &of_file["delay_ms"]), (&json!("lab/render"), &json!(600_000)));
    assert_eq!(of_file.as_object_mut().unwrap().remove("cluster"), Some(json!("lab")));
    of_file["name"] = "render".into();
    assert_eq!(of_file, of_command);
    assert_eq!(state(&sandbox), "healthy");
    let refused = sandbox.muster(&["task", "schedule", "rm", "lab/render"]).exits(64);
    assert!(refused.stderr.contains("belongs to cluster lab"), "{refused}");

    sandbox.write("cluster.yaml", FILE.split_once("schedules:").unwrap().0);
    let plan = sandbox.muster(&["plan"]).success();
    assert!(plan.stdout.contains("no further tasks"), "{plan}");
    sandbox.muster(&["up", "--yes"]).success();
    schedules(&sandbox, 1);
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up"]).success();
    schedules(&sandbox, 2);
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(schedules(&sandbox, 1), [of_command]);
    serving.end().success();
}

#[test]
fn the_interface_of_cqueue_repeats_failed_tasks_on_request() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &["--cqueue=127.0.0.1:0", "--cqueue-retry=1"]);
    let address = wait_for("its address", PATIENCE, || {
        Some(serving.running.stderr().split_once("available at ")?.1.lines().next()?.to_owned())
    });
    let worker = sandbox.start(&["worker"]);
    let log = sandbox.work().join("attempts");
    let task = json!({"type": "local", "cmd": ["sh", "-c", "echo run >> \"$0\"; exit 3", utf8(&log)]});
    assert_eq!(curl(&["-d", &task.to_string()], &format!("{address}/task")).0, "200");
    sandbox.muster(&["task", "wait", "last"]).exits(1);
    assert_eq!(fs_err::read_to_string(log).unwrap(), "run\nrun\n");
    drop(worker);
    serving.end().success();
}

#[test]
#[ignore = "soak long"]
fn schedules_without_a_worker_or_without_a_day_get_warnings() {
    require_nodes();
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let refused = sandbox.muster(&["task", "schedule", "add", "never", "0 0 31 2 *", "--", "true"]).exits(64);
    assert!(refused.stderr.contains("never due"), "{refused}");
    sandbox.muster(&["task", "schedule", "add", "rare", "0 0 29 2 *", "--", "true"]).success();

    let schedules =
        "{ backup: { cron: '* * * * *', command: ls, queue: nightly }, odd: { cron: 0 0 31 4 *, command: ls } }";
    sandbox.write("cluster.yaml", &format!("cluster: lab\ngroups: {{ web: }}\nschedules: {schedules}"));
    let run = sandbox.muster(&["up"]).success();
    assert!(run.stderr.contains("never due"), "{run}");
    wait_for("the warnings", PATIENCE, || {
        // The first task is late after up to 90 seconds, and asking is not free.
        std::thread::sleep(std::time::Duration::from_secs(5));
        let status = sandbox.muster(&["status", "--json"]).stdout;
        (status.contains("no worker of the queue nightly") && status.contains("never due")).then_some(())
    });
    serving.end().success();
}
