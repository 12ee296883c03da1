//! Work on running nodes: journals, updates of packages, sessions, and the recipe `baseline` beside others.

use std::time::Duration;

use muster_testkit::{
    Output, PATIENCE, Qemu, Sandbox, assert_says, guide, program, require_nodes, scenarios, wait_for,
};

const LIMIT: Duration = Duration::from_mins(45);

pub(crate) fn running(file: &str) -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    sandbox.write("cluster.yaml", file);
    shell(&sandbox, "muster up").success();
    sandbox
}

pub(crate) fn shell(sandbox: &Sandbox, commands: &str) -> Output {
    guide::shell(sandbox, commands).wait_within(LIMIT)
}

fn on(sandbox: &Sandbox, nodes: &str, script: &str) -> String {
    sandbox.start(&["exec", nodes, "--", "sh", "-ec", script]).wait_within(LIMIT).success().stdout
}

/// `NODE MESSAGE` of each entry.
fn found(sandbox: &Sandbox, options: &str) -> Vec<String> {
    let document = shell(sandbox, &format!("muster logs --journal --json {options}")).json();
    let text = |entry: &serde_json::Value, key: &str| entry[key].as_str().unwrap().to_owned();
    document["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| format!("{} {}", text(it, "node"), text(it, "message")))
        .collect()
}

scenarios! {
    "administration.scenarios.md":
    nodes_are_updated_one_after_the_other_until_one_fails,
    an_update_without_a_reboot_reports_old_code_and_stays_at_the_node_that_it_has_broken,
}

#[test]
#[ignore = "soak software"]
fn journals_are_merged_and_those_of_stopped_and_removed_nodes_are_found() {
    let sandbox = running(
        "cluster: demo\nvars: { logs_size_mb: 64 }\ngroups:\n  store: { recipe: logs/server, image: debian-12 }\n  \
         web: { recipe: logs/client, image: debian-12, count: 1..3 }\n",
    );
    shell(&sandbox, "muster scale web=3").success();
    let logged =
        ["web-2 job (1) first", "web-1 job (1) second", "web-3 job (1) third", "web-2 JOB (1) \u{1b}[2J fourth"];
    for (node, message) in logged.map(|line| line.split_once(' ').unwrap()) {
        on(&sandbox, node, &format!("logger '{message}'; logger job 1 other; journalctl --sync"));
    }
    let search = "'*' --grep 'job (1)'";
    assert_eq!(found(&sandbox, search), logged);
    assert_eq!(found(&sandbox, &format!("{search} --lines 2 --boot --since 1h")), logged[2..]);
    assert!(found(&sandbox, &format!("{search} --unit 'none*'")).is_empty());
    on(&sandbox, "web-1", "logger ÜBER; journalctl --sync");
    assert_eq!([found(&sandbox, "web-1 --grep über").len(), found(&sandbox, "web-1 --grep Über").len()], [1, 0]);
    let text = shell(&sandbox, &format!("muster logs --journal {search}")).success().stdout;
    assert!(text.contains("fourth") && !text.contains('\u{1b}'), "{text}");

    let mut following = sandbox.start(&["logs", "@web", "--journal", "--follow", "--grep", "job (1)"]);
    following.wait_line(PATIENCE, |line| line.contains("fourth")).unwrap();
    on(&sandbox, "web-3", "logger 'job (1) fifth'");
    assert!(following.wait_line(PATIENCE, |_| true).unwrap().contains("web-3 root"));
    following.kill();

    on(&sandbox, "store-1", "systemctl stop muster-logs-server");
    on(&sandbox, "web-3", "logger 'job (1) while the server was away'");
    on(&sandbox, "store-1", "systemctl start muster-logs-server");
    let is_copied = |node: &str, text: &str| {
        let search = format!("muster exec store-1 -- journalctl --directory=/var/log/muster-logs/{node} --grep={text}");
        wait_for("the copy", PATIENCE, || (shell(&sandbox, &search).code == 0).then_some(()));
    };
    is_copied("web-3", "away");
    is_copied("web-2", "fourth");
    let all = found(&sandbox, search);
    assert_eq!(all.len(), 6);
    shell(&sandbox, "muster node rm web-3 --yes; muster node stop web-2").success();
    assert_eq!(found(&sandbox, search), all);
    assert_eq!(found(&sandbox, "web-3 --grep third"), [logged[2]]);
    assert_says(&shell(&sandbox, "muster logs web-2 --journal").exits(3), "the copy on store-1 was searched");

    on(
        &sandbox,
        "web-1",
        "for n in $(seq 12); do head -c 5M /dev/urandom | base64 -w 20000 | systemd-cat; done; logger last-line",
    );
    is_copied("web-1", "last-line");
    let used: u32 = on(&sandbox, "store-1", "du -sm /var/log/muster-logs | cut -f 1").trim().parse().unwrap();
    assert!(used <= 80, "{used} MiB");
    assert_eq!(found(&sandbox, "web-3 --grep third"), [logged[2]]);
    shell(&sandbox, "muster node stop store-1").success();
    assert_says(&shell(&sandbox, "muster logs @web --journal").exits(3), "the central copies are not searched");
}

#[test]
#[ignore = "soak recipes"]
fn gislab_reports_all_sessions_of_logind() {
    let sandbox = running(
        "cluster: lab\ngroups:\n  server: { recipe: gislab/server, image: debian-12 }\n  client:\n    recipe: gislab/client\n    \
         image: debian-12\n    cloud_init: { packages: [dbus, libpam-systemd], users: [{ name: ada }, { name: eva }] }\n",
    );
    let shows = |expected: &str| {
        let tags =
            || on(&sandbox, "server-1", "serf members -name client-1 | grep -o 'session-active=[a-z,]*' || true");
        wait_for(expected, PATIENCE, || {
            (tags().trim().trim_end_matches(",role").trim_end_matches(",worker") == expected).then_some(())
        });
    };
    on(
        &sandbox,
        "client-1",
        "for user in ada eva; do systemd-run --unit=$user --uid=$user -E XDG_SESSION_CLASS=user -p PAMName=login sleep 9999; done",
    );
    shows("session-active=ada,eva");
    on(&sandbox, "client-1", "loginctl terminate-user ada");
    shows("session-active=eva");
    on(&sandbox, "client-1", "loginctl terminate-user eva");
    shows("");
}

#[test]
#[ignore = "soak recipes"]
fn gislab_limits_requests_as_set_and_reboots_after_the_last_session() {
    let file = "cluster: lab
groups:
  server: { recipe: gislab/server, image: debian-12, cloud_init: { packages: [haproxy] }, vars: {} }
  client: { recipe: gislab/client, image: debian-12, cloud_init: { packages: [dbus, libpam-systemd], users: [{ name: ada }] } }
";
    let sandbox = running(file);
    // A map server that takes as many seconds as its path says.
    let server =
        r#"read -r _ path _; sleep "0$(echo "$path" | tr -dc 0-9)"; printf "HTTP/1.0 200 OK\r\n\r\n"; read -r _"#;
    on(
        &sandbox,
        "client-1",
        &format!("printf %s '{server}' >/root/map; systemd-run systemd-socket-activate --inetd -al 91 sh /root/map"),
    );
    let answer = |seconds: u8| {
        let ask = format!(
            r#"bash -c 'exec 3<>/dev/tcp/127.0.0.1/90; printf "GET /{seconds} HTTP/1.0\r\n\r\n" >&3; head -n 1 <&3' || true"#
        );
        on(&sandbox, "server-1", &ask)
    };
    wait_for("the map server", PATIENCE, || answer(0).contains("200").then_some(()));
    assert!(answer(55).contains("200"));
    sandbox.write("cluster.yaml", &file.replace("{}", "{ request_timeout: 2s }"));
    sandbox.muster(&["up", "--yes"]).success();
    wait_for("the shorter limit", PATIENCE, || answer(4).contains("504").then_some(()));

    on(
        &sandbox,
        "client-1",
        "touch /run/before; systemd-run --uid=ada -E XDG_SESSION_CLASS=user -p PAMName=login sleep 9999",
    );
    on(&sandbox, "client-1", "until loginctl list-sessions | grep -q ada; do sleep 0.1; done");
    sandbox.muster(&["node", "reboot", "client-1", "--when-idle", "--yes"]).success();
    on(&sandbox, "client-1", "sleep 8; test -e /run/before && loginctl terminate-user ada");
    wait_for("the reboot", PATIENCE, || {
        (sandbox.muster(&["exec", "client-1", "--", "test", "!", "-e", "/run/before"]).code == 0).then_some(())
    });
}

const SITE: &str = "cluster: site
vars: { production: false, homes: local, nfs/protocol: sftp }
groups:
  head: { recipe: [slurm/head, nfs/server BASELINE], image: debian-12 }
  compute: { recipe: [slurm/compute, nfs/client BASELINE], image: debian-12, count: 2..3 }
  manager: { recipe: [swarm/manager BASELINE], image: debian-12, cloud_init: { packages: [busybox-static] } }
  worker: { recipe: [swarm/worker BASELINE], image: debian-12, cloud_init: { packages: [busybox-static] } }
";
const SITE_WORKS: &str = r#"muster exec head-1 -- sh -ec 'cd /; srun -N $(sinfo -ho %D) sh -c "hostname >>/shared/seen"; grep compute-2 /srv/nfs/share/seen; : >/srv/nfs/share/seen'
muster exec manager-1,worker-1 -- sh -c 'tar -C /bin -c busybox | docker import - web:1'
muster exec manager-1 -- sh -ec 'docker service create --quiet --name web --constraint node.role==worker --no-resolve-image \
  --endpoint-mode dnsrr --publish mode=host,published=8080,target=80 --stop-grace-period 1s web:1 /busybox httpd -f -h /etc
  curl -fsS -m 5 worker-1:8080/hostname; docker service rm web'"#;

#[test]
#[ignore = "soak baseline"]
fn slurm_swarm_and_nfs_keep_working_when_the_baseline_is_added() {
    let sandbox = running(&SITE.replace(" BASELINE", ""));
    shell(&sandbox, SITE_WORKS).success();
    sandbox.write("cluster.yaml", &SITE.replace(" BASELINE", ", baseline"));
    shell(&sandbox, "muster up --yes; muster exec '*' -- nft list table inet muster_baseline").success();
    shell(&sandbox, SITE_WORKS).success();
    shell(&sandbox, "muster scale compute=3; muster node reboot head-1,worker-1; muster exec '*' -- nft list table inet muster_baseline").success();
    shell(&sandbox, SITE_WORKS).success();
}

/// The variables without which some role of a recipe is refused.
fn required_variables(recipe: &str) -> &'static str {
    match recipe {
        "apptainer" => "folder: /opt/apptainer",
        "compose" => "projects: [/srv/shop]",
        "galaxy" => "galaxy/containers: true, proxy/routes: [{ host: lab.example, group: editor, port: 8080 }]",
        "kubernetes" => "folder: /opt/kubernetes",
        "monitoring" => "monitoring/webhooks: ['http://127.0.0.1:8065/']",
        "postgresql" => "databases: [{ name: shop, from: [client] }]",
        "proxy" => "proxy/routes: [{ host: shop.example, group: backend, port: 8000 }]",
        "slurm" => "production: true, shared: [{ path: /srv/shared }], state_folder: /srv/shared/slurm",
        _ => "",
    }
}

/// A role, after those that it needs in its own group.
fn with_required_roles(role: &str) -> String {
    match role {
        "galaxy/editor" => format!("proxy/backend, {role}"),
        "galaxy/worker" => format!("galaxy/docker, {role}"),
        "jupyterhub/compute" => format!("slurm/compute, {role}"),
        "jupyterhub/hub" => format!("slurm/head, {role}"),
        "monitoring/grafana" | "monitoring/usage" => format!("monitoring/node, {role}"),
        _ => role.to_owned(),
    }
}

#[test]
fn the_baseline_combines_with_every_role_of_every_recipe() {
    let sandbox = Sandbox::new(program!());
    let listed = sandbox.muster(&["recipe", "ls", "--json"]).success().json();
    let recipes = listed["recipes"].as_array().unwrap().iter().filter(|recipe| recipe["name"] != "baseline");
    assert!(recipes.clone().count() > 15);
    for recipe in recipes {
        let name = recipe["name"].as_str().unwrap();
        let roles =
            recipe["roles"].as_array().unwrap().iter().map(|role| role.as_str().or(role["name"].as_str()).unwrap());
        let mut references: Vec<String> = roles.map(|role| format!("{name}/{role}")).collect();
        references.extend(references.is_empty().then(|| name.to_owned()));

        let groups = references.iter().map(|role| {
            let group = role.rsplit('/').next().unwrap();
            let files = if name == "compose" { "/srv/shop/compose.yaml: 'services: {}'" } else { "" };
            format!(
                "  {group}: {{ recipe: [{}, baseline], image: debian-12, files: {{ {files} }} }}",
                with_required_roles(role)
            )
        });
        let groups = groups.collect::<Vec<_>>().join("\n");
        let file = format!("cluster: demo\nvars: {{ {} }}\ngroups:\n{groups}\n", required_variables(name));

        sandbox.write("cluster.yaml", &file);
        let validated = sandbox.muster(&["validate"]);
        assert_eq!(validated.code, 0, "{file}{validated}");
    }
}

#[test]
#[ignore = "soak baseline"]
fn virtual_machines_take_their_time_from_a_group_by_ntp_and_ptp() {
    require_nodes();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(program!()).with_images().with_variable("PATH", qemu.path());
    let file = "cluster: time\nprovider: qemu\nvars: { time_group: head, ptp: CARD }\ngroups:\n  \
                head: { recipe: baseline, image: debian-12 }\n  other: { recipe: baseline, image: debian-12 }\n";
    sandbox.write("cluster.yaml", &file.replace("CARD", "lo"));
    shell(&sandbox, "muster up").success();
    let card = on(&sandbox, "other-1", "ip -o -4 address show scope global | awk '{ print $2; exit }'");
    sandbox.write("cluster.yaml", &file.replace("CARD", card.trim()));
    shell(
        &sandbox,
        "muster up --yes; muster node reboot other-1; muster exec other-1 -- nft list table inet muster_baseline",
    )
    .success();
    // The sixth column says which of the last requests were answered.
    let answered = || on(&sandbox, "other-1", "chronyc -c sources | awk -F , '$6 != 0 { print $1 }' | sort -u | xargs");
    wait_for("both sources", Duration::from_mins(6), || (answered() == "# ^\n").then_some(()));
    on(
        &sandbox,
        "other-1",
        "chronyc waitsync 30; touch /boot/vmlinuz-$(uname -r); cp /boot/vmlinuz-$(uname -r) /boot/vmlinuz-9.9",
    );
    // On a busy machine, an emulated node may need longer for its checks than `status` waits.
    let healthy = || Some(shell(&sandbox, "muster status")).filter(|status| status.code == 0);
    assert_says(&wait_for("healthy nodes", Duration::from_mins(3), healthy), "the kernel 9.9 is installed");
}
