//! What is particular to machines that are containers.

use std::path::PathBuf;
use std::sync::Arc;

use muster_provider::{
    Factory as _, ImageContext, ImageRequest, Machine, MachineRequest, MachineState, Provider, Size, Tags,
};
use muster_types::{ByteSize, NodeName};

use crate::support::{AgentProbe, Bench, Kind, authority, bench, request};

/// A machine with a shell on it; `change` says what is asked for beyond the usual.
struct OneMachine {
    provider: Arc<dyn Provider>,
    machine: Machine,
    probe: AgentProbe,
}

impl OneMachine {
    async fn start(bench: &Bench, change: impl FnOnce(&mut MachineRequest)) -> Self {
        rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let provider = bench.open(folder.path()).await.unwrap();
        let mut request = request(&NodeName::new("node-1").unwrap(), authority(folder.path()).ca_pem());
        change(&mut request);
        let machine = provider.create(&request).await.unwrap();
        let machine = provider.wait_running(&machine.id).await.unwrap();
        let probe = AgentProbe { folder, dialer: provider.dialer() };
        Self { provider, machine, probe }
    }

    /// Its agent may still be starting.
    async fn sh(&self, script: &str) -> String {
        let backoff = muster_stdx::Backoff::from_millis(10, 1000).tries(40);
        let last = match backoff.retry(|| self.probe.sh(&self.machine, script), |_| true).await {
            Ok(output) => return output,
            Err(error) => error,
        };
        let console = self.provider.console(&self.machine.id, 20).await;
        panic!("{script}: {last:?}; its console: {console:#?}");
    }

    async fn end(self) {
        self.provider.destroy(&self.machine.id).await.unwrap();
        self.provider.release().await.unwrap();
        assert_eq!(self.provider.list(&Tags::new()).await.unwrap(), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak long"]
async fn limits_hold_and_the_program_cannot_be_changed() {
    for kind in [Kind::Docker, Kind::Podman] {
        let bench = bench(kind);
        let size = Size { name: None, memory: Some(ByteSize(128 << 20)), cpus: Some(0.5) };
        let node = OneMachine::start(&bench, |request| request.size = size).await;
        // The shell is ended, and not the machine.
        let greedy = "tail -c 500000000 /dev/zero >/dev/null; echo ended with $?";
        assert_eq!(node.sh(greedy).await, "ended with 137\n", "{kind:?}");
        let quota = "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2>/dev/null || cut -d' ' -f1 /sys/fs/cgroup/cpu.max";
        assert_eq!(node.sh(quota).await, "50000\n", "{kind:?}");
        assert_eq!(node.sh("touch /run/muster/bin/x 2>/dev/null || echo refused").await, "refused\n", "{kind:?}");
        assert_eq!(
            node.sh("tr '\\0' ' ' </proc/1/cmdline; hostname").await,
            "muster container init node-1\n",
            "{kind:?}"
        );
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_waits_for_a_busy_engine() {
    let bench = bench(Kind::Docker);
    let node = OneMachine::start(&bench, |_| ()).await;
    node.sh("true").await;
    let client = node.probe.client(&node.machine);
    let stalled = bench.server.stall(muster_transport::Limits::default().connect * 6 / 5);
    let status = client.status().await;
    stalled.join().unwrap();
    assert!(status.unwrap().enrolled);
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reboot_from_inside_starts_the_machine_anew() {
    let bench = bench(Kind::Docker);
    let node = OneMachine::start(&bench, |_| ()).await;
    assert!(node.provider.dialer().connects_max().await.is_some(), "connections go through the engine");
    node.sh("echo kept >/kept; echo gone >/run/gone").await;
    // It takes the answer with it.
    drop(node.probe.sh(&node.machine, "kill -INT 1; sleep 100").await);
    assert_eq!(node.sh("cat /kept; ls /run").await, "kept\nmuster\n");
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak containers"]
async fn an_image_with_systemd_is_started_by_it() {
    for kind in [Kind::Docker, Kind::Podman] {
        let bench = bench(kind);
        bench.server.import_root("debian:12", &debian().await);
        let node = OneMachine::start(&bench, |request| request.image = None).await;
        assert_eq!(
            node.sh("systemctl is-system-running --wait; cat /proc/1/comm").await,
            "running\nsystemd\n",
            "{kind:?}"
        );
        node.provider.reboot(&node.machine.id).await.unwrap();
        assert_eq!(node.sh("systemctl is-active muster-agent").await, "active\n", "{kind:?}");
        let console = node.provider.console(&node.machine.id, 100).await.unwrap();
        assert!(console.iter().any(|line| line.contains("Reached target")), "{console:#?}");
        node.provider.capabilities().power_off.unwrap().stop(&node.machine.id).await.unwrap();
        let stopped = node.provider.list(&Tags::new()).await.unwrap();
        assert_eq!(stopped[0].state, MachineState::Stopped, "{stopped:?}");
        node.end().await;
    }
}

/// The root of Debian 12 as the local provider makes it, once for all tests.
async fn debian() -> PathBuf {
    let folder = muster_testkit::images();
    let images = ImageContext { images_dir: folder.join("images"), cache_dir: folder.join("cache") };
    let program = PathBuf::from(muster_testkit::program!());
    let factory = muster_provider_local::LocalFactory { program, images: images.images_dir.clone() };
    let request = ImageRequest { image: Some("debian-12".to_owned()), ..ImageRequest::default() };
    let built = factory
        .image_builder(images.clone(), muster_store::Documents::in_memory())
        .unwrap()
        .unwrap()
        .build_image(&request, &|_| ())
        .await
        .unwrap()
        .unwrap();
    images.images_dir.join("layers").join(&built.id.0).join("root")
}

/// The same machine is reached through the engine from outside, and over its bridge from where that is.
#[test]
#[ignore = "soak long"]
fn machines_are_dialled_over_the_bridge_where_it_is_on_this_machine() {
    for kind in [Kind::Docker, Kind::Podman] {
        let bench = Arc::new(bench(kind));
        let network = bench.server.network();
        let inside = std::thread::spawn({
            let bench = Arc::clone(&bench);
            move || {
                let _inside = network.enter();
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    let node = OneMachine::start(&bench, |_| ()).await;
                    node.sh("true").await;
                    let address = node.machine.addresses[0];
                    let stream =
                        node.provider.dialer().connect((address, muster_api::AGENT_PORT).into()).await.unwrap();
                    let reached = stream.peer_addr().unwrap().ip();
                    node.provider.dialer().ping(address).await.unwrap();
                    assert_eq!(node.provider.dialer().connects_max().await, None);
                    // Also the first connection of a command gives up on a silent node in the usual time.
                    let unused = bench.open(node.probe.folder.path()).await.unwrap().dialer();
                    unused.look_up(address).await.unwrap();
                    assert!(unused.connect_overhead(address).is_zero());
                    node.end().await;
                    assert_eq!(reached, address, "{kind:?}");
                });
            }
        });
        inside.join().unwrap();
    }
}

#[tokio::test]
async fn a_program_that_needs_shared_libraries_is_refused() {
    let mut bench = bench(Kind::Docker);
    bench.program = "/bin/sh".into();
    let folder = tempfile::tempdir().unwrap();
    let refused = bench.open(folder.path()).await.unwrap().preflight(&[]).await.unwrap_err();
    assert!(refused.hint.contains("+crt-static"), "{refused}");
}
