//! The whole program on this machine: clusters are created, used, changed, broken and removed, and nothing of them is left.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "cluster/commands.rs"]
mod commands;
#[path = "cluster/copy.rs"]
mod copy;
#[path = "cluster/exec.rs"]
mod exec;
#[path = "cluster/health.rs"]
mod health;
mod journey;
#[path = "cluster/lifecycle.rs"]
mod lifecycle;
#[path = "cluster/scale.rs"]
mod scale;

mod machine {
    use muster_testkit::Sandbox;

    #[test]
    fn doctor_tells_what_this_machine_can_do_and_changes_nothing() {
        let sandbox = Sandbox::new(muster_testkit::program!());
        let before = sandbox.traces();
        let reported = sandbox.muster(&["doctor", "--json"]);
        let report = reported.json();
        let local = &report["providers"][0];
        assert_eq!((&report["version"], &local["provider"]), (&1.into(), &"local".into()), "{report}");
        let can = muster_testkit::supports_nodes();
        assert_eq!(local["verdict"] != "bad", can, "{report}");
        let reported = reported.exits(i32::from(!can));
        assert_eq!(reported.stderr, "");
        let findings = local["findings"].as_array().unwrap();
        for topic in ["kernel", "permission", "namespaces", "overlay", "cgroups", "inotify", "disk", "image debian-12"]
        {
            assert!(findings.iter().any(|finding| finding["topic"] == topic), "{topic}: {report}");
        }
        for trouble in findings.iter().filter(|finding| finding["verdict"] != "good") {
            assert!(trouble["costs"].is_string() && trouble["remedy"].is_string(), "{trouble}");
        }
        assert_eq!(sandbox.traces(), before);
        assert!(!sandbox.state().exists(), "it creates no state");
    }
}
