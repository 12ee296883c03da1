//! Commands and answers as in the `CQueue` tutorial, with each kind of queue.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use muster_testkit::PATIENCE;
use muster_testkit::guide;
use muster_testkit::{
    Certificate, Running, Sandbox, Server, count, figure, free_port, program, require_nodes, wait_for,
};
use nix::sys::signal::Signal;
use rand::RngExt as _;

/// The service and a worker with a common queue, started like by a user.
struct Setup {
    sandbox: Sandbox,
    /// The Docker server of the worker.
    docker: Option<Server>,
    queue: Vec<(&'static str, String)>,
    /// The address of the REST service.
    address: String,
    running: Vec<Running>,
}

impl Setup {
    fn new(docker: Option<Server>, queue: Vec<(&'static str, String)>) -> Self {
        let sandbox = Sandbox::new(program!());
        let mut setup = Self { sandbox, docker, queue, address: String::new(), running: Vec::new() };
        let (service, address) = setup.start_service("127.0.0.1:0");
        setup.address = address;
        setup.running.push(service);
        setup.running.push(setup.start_worker());
        setup
    }

    fn start_service(&self, address: &str) -> (Running, String) {
        let mut service = self.start(&["serve", &format!("--cqueue={address}"), "--listen=127.0.0.1:0"]);
        let line = service.wait_line(PATIENCE, |line| line.contains("http://")).unwrap();
        (service, line.trim().rsplit_once("http://").unwrap().1.to_owned())
    }

    fn start_worker(&self) -> Running {
        let mut worker = self.start(&["worker", "--cpus", "4"]);
        worker.wait_line(PATIENCE, |line| line.contains("Ready for tasks")).unwrap();
        worker
    }

    /// Redirects messages to standard output, where the test reads them.
    fn start(&self, words: &[&str]) -> Running {
        let like = self.sandbox.command(words);
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "exec \"$@\" 2>&1", "sh"]).arg(self.sandbox.program()).args(words);
        command.env_clear().envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.envs(self.docker.as_ref().map(|docker| ("DOCKER_HOST", docker.address())));
        command.envs(self.queue.iter().cloned());
        Running::start(command)
    }

    /// Runs a line of the tutorial with the address of this service.
    fn shell(&self, line: &str) -> String {
        let line = line.replace("<masterip>:8080", &self.address).replace("localhost:8080", &self.address);
        let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Submits a task, waits until it has ended, and returns its id and state.
    fn ended(&self, line: &str) -> (String, String) {
        let answer = self.shell(line);
        let id = answer.strip_prefix(r#"{"id":""#).and_then(|rest| rest.strip_suffix(r#""}"#));
        let id = id.unwrap_or_else(|| panic!("{line}: {answer}")).to_owned();
        assert!(id.starts_with("task_") && id.len() == 41, "{id}");
        let state = wait_for(&format!("the end of {line}"), PATIENCE, || {
            let state = self.shell(&format!("curl -X GET http://<masterip>:8080/task/{id}"));
            (!state.contains("PENDING") && !state.contains("STARTED")).then_some(state)
        });
        (id, state)
    }

    fn result(&self, id: &str) -> String {
        self.shell(&format!("curl -X GET http://<masterip>:8080/task/{id}/result"))
    }

    fn every_line_of_the_tutorial_gives_the_answer_that_it_prints(&self) {
        let success = r#"{"status":"SUCCESS"}"#;
        let (id, state) = self.ended(
            r#"curl -H 'Content-Type: application/json' -X POST -d'{"image":"ubuntu", "cmd":["echo", "hello Docker"]}' http://<masterip>:8080/task"#,
        );
        assert_eq!((state.as_str(), self.result(&id).as_str()), (success, "hello Docker"));
        let deleted = self.shell(&format!("curl -X DELETE http://<masterip>:8080/task/{id}"));
        assert_eq!(deleted, r#"{"status":"Task purged"}"#);
        assert_eq!(self.result(&id), r#"{"error":"Task not found"}"#);

        let (id, state) = self.ended(
            r#"curl -H 'Content-Type: application/json' -X POST -d'{"image":"ubuntu", "cmd":["echo", "test msg"]}' http://localhost:8080/task"#,
        );
        assert_eq!((state.as_str(), self.result(&id).as_str()), (success, "test msg"));
        let (id, state) = self.ended(
            r#"curl -H 'Content-Type: application/json' -X POST -d'{"type":"local", "cmd":["echo", "test msg"]}' http://localhost:8080/task"#,
        );
        assert_eq!((state.as_str(), self.result(&id).as_str()), (success, "test msg"));
        let (id, state) = self.ended(
            r#"curl -H 'Content-Type: application/json' -X POST -d'{"type":"batch", "start":"1" , "stop":"10", "cmd":["echo", "run {{.}}.cfg"]}' http://localhost:8080/task"#,
        );
        let lines: Vec<String> = (1..=10).map(|number| format!("{number}: run {number}.cfg")).collect();
        let expected = format!("\nBatch mode:\nStart: 1\nStop: 10\n\n{}", lines.join("\n"));
        assert_eq!((state.as_str(), self.result(&id)), (success, expected));
    }

    fn what_cqueue_got_wrong_is_right(&self) {
        let (id, state) = self.ended(
            r#"curl -d'{"image":"ubuntu", "cmd":["sh", "-c", "echo so far; exit 3"]}' http://localhost:8080/task"#,
        );
        assert_eq!(state, r#"{"status":"FAILURE","error":"exited with code 3"}"#);
        let result = self.result(&id);
        assert!(result.contains("Task failed") && result.contains("so far"), "{result}");
    }

    /// Runs the commands of the guide, except those that start programs which are already running.
    fn every_command_of_the_guide_does_what_the_page_says(&self) {
        let page = fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/cqueue.md")).unwrap();
        guide::run(&self.sandbox, &page.replace("localhost:8080", &self.address).replace("sh terminal", "sh example"));
    }

    /// Both programs exit on request, and leave nothing behind.
    fn end(mut self) {
        for running in self.running.drain(..).rev() {
            running.signal(Signal::SIGTERM);
            running.wait().success();
        }
    }
}

#[test]
fn the_tutorial_works_with_the_queue_that_is_built_in() {
    let docker = Server::docker();
    let setup = Setup::new(Some(docker), Vec::new());
    setup.every_line_of_the_tutorial_gives_the_answer_that_it_prints();
    setup.what_cqueue_got_wrong_is_right();
    setup.every_command_of_the_guide_does_what_the_page_says();
    setup.end();
}

#[test]
#[ignore = "soak long"]
fn the_tutorial_works_with_rabbitmq_and_redis_under_tls() {
    let certificate = Certificate::new();
    let (docker, rabbit, redis) =
        (Server::docker(), Server::rabbitmq(Some(&certificate)), Server::redis(Some(&certificate)));
    let authorities = certificate.file().display().to_string();
    let queue = vec![("BROKER", rabbit.address()), ("RESULT_BACKEND", redis.address()), ("SSL_CERT_FILE", authorities)];
    let setup = Setup::new(Some(docker), queue);
    setup.every_line_of_the_tutorial_gives_the_answer_that_it_prints();
    setup.what_cqueue_got_wrong_is_right();
    setup.end();
}

/// Creates the image `ubuntu` for the node's Docker from files of the node, because there is no registry.
const IMAGE: &str = "cd / && tar -c bin lib lib64 usr/lib64 usr/bin/echo usr/lib/x86_64-linux-gnu/libc.so.6 \
    usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 | docker import - ubuntu";

#[test]
#[ignore = "soak tasks"]
fn a_cluster_of_the_recipe_runs_containers_on_its_workers() {
    require_nodes();
    let setup = Sandbox::new(program!()).with_images();
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/cqueue.yaml");
    let address = format!("127.0.0.1:{}", free_port());
    let text = fs_err::read_to_string(example).unwrap().replace("8080:8080", &format!("{}:8080", &address[10..]));
    // The test must not depend on the machine's own network.
    setup.write("cqueue.yaml", &text.replace("local: { uplink: true }", "local: {}"));
    // If there is no cache, images are built first.
    setup.start(&["up", "cqueue.yaml"]).wait_within(PATIENCE * 2).success();
    setup.muster(&["exec", "worker-1", "--", "sh", "-c", IMAGE]).success();
    let ended = |task: &str| {
        let id = ask(&address, "POST", "/task", task).unwrap()["id"].as_str().unwrap().to_owned();
        wait_for(&format!("the end of {task}"), PATIENCE, || {
            let state = ask(&address, "GET", &format!("/task/{id}"), "")?["status"].as_str()?.to_owned();
            (state != "PENDING" && state != "STARTED").then_some(state)
        })
    };
    assert_eq!(ended(r#"{"image":"ubuntu", "cmd":["echo", "hello"]}"#), "SUCCESS");
    assert_eq!(ended(r#"{"type":"local", "cmd":["test", "-e", "/etc/muster/cqueue.env"]}"#), "SUCCESS");
    assert_eq!(ended(r#"{"image":"ubuntu", "cmd":["no-such-program"]}"#), "FAILURE");
    setup.muster(&["down", "--yes"]).success();
}

/// Each task holds a lock while it runs, and writes a line once it has the lock.
const SCRIPT: &str = "flock -n lock/$1 sh -c 'echo >> runs/$1; sleep 0.0$(($1 % 5))' sh $1 || echo $1 >> twice";

/// The answer of the service; `None` if it is not running, or has no answer.
fn ask(address: &str, method: &str, path: &str, body: &str) -> Option<serde_json::Value> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + body).as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
}

/// Submits tasks one after the other, and returns the ids of accepted ones. Refused tasks are not repeated.
fn hand_in(address: &str, folder: &str, wanted: u64, accepted: &AtomicU64) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0.. {
        let script = format!("cd {folder} && {SCRIPT}");
        let task = serde_json::json!({"type": "local", "cmd": ["sh", "-c", script, "sh", number.to_string()]});
        match ask(address, "POST", "/task", &task.to_string()) {
            Some(answer) if answer["id"].is_string() => ids.push(answer["id"].as_str().unwrap().to_owned()),
            _ => std::thread::sleep(Duration::from_millis(100)),
        }
        accepted.store(ids.len() as u64, Ordering::Relaxed);
        if ids.len() as u64 == wanted {
            break;
        }
    }
    ids
}

#[test]
#[ignore = "soak tasks"]
fn killed_servers_lose_no_task_and_run_none_twice_at_once() {
    let (mut rabbit, mut redis) = (Server::rabbitmq(None), Server::redis(None));
    let tasks: u64 = count(100, 1500);
    let mut setup = Setup::new(None, vec![("BROKER", rabbit.address()), ("RESULT_BACKEND", redis.address())]);
    let folder = setup.sandbox.work();
    fs_err::create_dir(folder.join("lock")).unwrap();
    fs_err::create_dir(folder.join("runs")).unwrap();
    let (address, accepted) = (setup.address.clone(), AtomicU64::new(0));
    let mut kills = [0_u64; 4];
    let ids = std::thread::scope(|scope| {
        let all = scope.spawn(|| hand_in(&address, folder.to_str().unwrap(), tasks, &accepted));
        // Tasks of a killed worker are reserved for a minute, which is too long for short tests.
        let (step, kinds) = (tasks / count(3, 15), count(2, 4));
        let mut next = step;
        // RabbitMQ needs three seconds to store the existence of a queue.
        std::thread::sleep(Duration::from_secs(4));
        while next < tasks {
            wait_for("more tasks to be accepted", PATIENCE, || {
                (accepted.load(Ordering::Relaxed) >= next).then_some(())
            });
            let kind =
                if kinds == 4 { rand::rng().random_range(0..4) } else { usize::try_from(next / step).unwrap() % 2 };
            match kind {
                0 => rabbit.start(),
                1 => redis.start(),
                2 => {
                    setup.running.pop().unwrap().kill();
                    setup.running.push(setup.start_worker());
                }
                _ => {
                    setup.running.remove(0).kill();
                    setup.running.insert(0, setup.start_service(&address).0);
                }
            }
            kills[kind] += 1;
            next += step;
        }
        all.join().unwrap()
    });
    for id in &ids {
        let state = wait_for(&format!("the end of {id}"), PATIENCE, || {
            let answer = ask(&address, "GET", &format!("/task/{id}"), "")?;
            // The first request after a restart of Redis returns an error.
            answer["status"].as_str().filter(|state| ["SUCCESS", "FAILURE"].contains(state)).map(str::to_owned)
        });
        assert_eq!(state, "SUCCESS", "{id}");
    }
    assert_eq!(fs_err::read_to_string(folder.join("twice")).unwrap_or_default(), "", "these ran twice at once");
    let files = fs_err::read_dir(folder.join("runs")).unwrap().map(|entry| entry.unwrap().path());
    let runs: Vec<u64> = files.map(|file| fs_err::read_to_string(file).unwrap().lines().count() as u64).collect();
    figure("tasks", tasks);
    for (what, number) in ["rabbitmq", "redis", "workers", "front_ends"].iter().zip(kills) {
        figure(&format!("{what}_killed"), number);
    }
    figure("runs_repeated_after_a_loss", runs.iter().sum::<u64>() - runs.len() as u64);
    figure("most_concurrent_runs_of_one_task", 1);
    setup.end();
}
