//! Kills `up` and `down` while the engine carries out one of their requests.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use muster_testkit::{Sandbox, count, figure, wait_for};

use crate::support::{Kind, bench};

const FILE: &str = "cluster: kills\nprovider: docker\ngroups: { web: { image: ubuntu, count: 2 } }\n";

/// Forwards connections to an engine, and withholds all responses from a chosen request on.
struct Proxy {
    /// The number of requests that change something until then.
    remaining: Arc<AtomicI64>,
}

impl Proxy {
    fn start(socket: &Path, engine: PathBuf) -> Self {
        let (listener, remaining) = (UnixListener::bind(socket).unwrap(), Arc::new(AtomicI64::new(i64::MAX)));
        let shared = Arc::clone(&remaining);
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let engine = UnixStream::connect(&engine).unwrap();
                let (up, down) = (Arc::clone(&shared), Arc::clone(&shared));
                forward(client.try_clone().unwrap(), engine.try_clone().unwrap(), move |data| {
                    up.fetch_sub(i64::from(is_change(data)), Ordering::SeqCst);
                    true
                });
                forward(engine, client, move |_| down.load(Ordering::SeqCst) > 0);
            }
        });
        Self { remaining }
    }

    /// Runs a command, and kills it during the request with this number. Returns false if it has sent fewer.
    fn kill_at(&self, request: i64, sandbox: &Sandbox, command: &str) -> bool {
        self.remaining.store(request, Ordering::SeqCst);
        let running = sandbox.start(&[command, "--yes"]);
        let is_reached = || self.remaining.load(Ordering::SeqCst) <= 0;
        wait_for("the request", Duration::from_mins(5), || (is_reached() || !running.is_running()).then_some(()));
        let is_killed = is_reached();
        drop(if is_killed { running.kill() } else { running.wait().success() });
        self.remaining.store(i64::MAX, Ordering::SeqCst);
        is_killed
    }
}

fn forward(mut from: UnixStream, mut to: UnixStream, passes: impl Fn(&[u8]) -> bool + Send + 'static) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if passes(&buffer[..length]) && to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Write).ok();
    });
}

/// Connections to agents run a program in the container, and change nothing.
fn is_change(data: &[u8]) -> bool {
    let line = String::from_utf8_lossy(data.split(|byte| *byte == b'\r').next().unwrap_or_default());
    ["POST /", "PUT /", "DELETE /"].iter().any(|method| line.starts_with(method)) && !line.contains("/exec")
}

/// Ordinary runs kill at one request for each pair of commands.
#[test]
#[ignore = "soak containers"]
fn after_a_kill_at_any_request_up_continues_and_down_leaves_nothing() {
    for kind in count(&[Kind::Docker][..], &[Kind::Docker, Kind::Podman]) {
        let bench = bench(*kind);
        let sandbox = Sandbox::new(&bench.program);
        let socket = sandbox.root().join("engine.sock");
        let proxy = Proxy::start(&socket, bench.server.socket());
        let sandbox = sandbox.with_variable("DOCKER_HOST", format!("unix://{}", socket.display()));
        sandbox.write("cluster.yaml", FILE);
        let mut kills = 0;
        for (killed, next, quick) in [("up", "down", 5), ("up", "up", 8), ("down", "down", 3)] {
            for request in count(quick..=quick, 1..=99) {
                if killed == "down" {
                    sandbox.muster(&["up", "--yes"]).success();
                }
                let is_killed = proxy.kill_at(request, &sandbox, killed);
                if next == "up" {
                    sandbox.muster(&["up", "--yes"]).success();
                    assert_eq!(bench.left("kills-web-").len(), 2, "{kind:?}: killed at {request}");
                }
                if is_killed || killed == "up" {
                    sandbox.muster(&["down", "--yes"]).success();
                }
                assert_eq!(bench.left("kills"), [""; 0], "{kind:?}: `{killed}` killed at {request}, then `{next}`");
                assert!(!sandbox.state().join("clusters/kills").exists());
                if !is_killed {
                    break;
                }
                kills += 1;
            }
        }
        assert!(kills >= 3, "{kills}");
        figure(&format!("kills_with_{kind:?}"), kills);
    }
}
