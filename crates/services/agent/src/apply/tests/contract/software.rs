//! What archives, virtual environments and repositories must not destroy.

use muster_cloudinit::{Archive, PackageFile, PackageHold, Pip, Repository};
use muster_types::Generation;

use super::{EMPTY, Host, Sample, last, shell};
use crate::apply::steps::kinds::Applies as _;

fn archive_with_data() -> Sample {
    let setup = "mkdir -m 700 1; cd 1; echo '#!one' > run; chmod +x run; echo seed > db; touch installer
        tar cf ../1.tar .; echo '#!two' > run; tar cf ../2.tar .";
    Sample { setup, ..Archive::sample() }
}

#[tokio::test]
async fn data_and_the_changes_of_scripts_outlast_repairs() {
    let sample = archive_with_data();
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    let state = || shell(&host.node, "cd srv/app; stat -c %a .; ls; cat run db");
    host.apply(&agent, &host.documents[0], "").await;
    shell(&host.node, "rm srv/app/installer");
    agent.applier.accept_changes(Generation(1)).await.unwrap();
    shell(&host.node, "echo row >> srv/app/db");
    assert_eq!(agent.applier.drifted().await, [""; 0]);

    shell(&host.node, "rm srv/app/run; mkdir srv/app/run");
    assert!(last(&agent.apply(&host.documents[0]).await).starts_with("Failed"));
    shell(&host.node, "rmdir srv/app/run");
    host.apply(&agent, &host.documents[0], "").await;
    assert_eq!(state(), "700 db run #!one seed row");

    host.apply(&agent, &host.documents[1], "").await;
    assert_eq!(state(), "700 db installer run #!two seed row");
}

#[tokio::test]
async fn an_archive_stays_until_its_successor_is_there_and_returns_without_a_server() {
    let sample = Archive::sample();
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    let moved = host.documents[1].replace("/srv/app", "/srv/new");
    host.apply(&agent, &host.documents[0], "").await;

    shell(&host.node, "mv 2.tar later; mv 1.tar 2.tar");
    assert!(agent.apply(&moved).await.concat().contains("has the SHA-256"));
    assert_eq!(shell(&host.node, "ls srv; cat srv/*/run"), "app #!one");

    shell(&host.node, "mv later 2.tar");
    host.apply(&agent, &moved, "").await;
    host.apply(&agent, &host.documents[0], "").await;
    assert_eq!(shell(&host.node, "ls srv; cat srv/*/run"), "app #!one");
}

#[tokio::test]
async fn software_leaves_before_its_mount() {
    let sample = Archive::sample();
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    host.apply(&agent, &host.documents[0].replacen('{', "{mounts: [[/dev/data, /srv]], ", 1), "").await;
    let mut events = agent.apply(EMPTY).await;
    events.retain(|event| event.ends_with(" done"));
    assert_eq!(events, ["remove[archive:/srv/app] done", "remove[mount:/srv] done"]);
}

#[tokio::test]
async fn the_files_of_a_setup_script_do_not_return_after_an_update() {
    let sample = Archive::sample();
    let unpacked =
        "cp -r 1 srv/app; mkdir var/lib/muster-setup; touch var/lib/muster-setup/archives-srv-app; rm -r srv/app/lib";
    let host = Host::new(String::new(), &sample, unpacked);
    let agent = host.node.agent();
    host.apply(&agent, &host.documents[1], "").await;
    host.apply(&agent, EMPTY, "").await;
    assert_eq!(shell(&host.node, "ls srv/app; cat var/backups/muster/srv/app/run/*"), "#!one");
}

#[tokio::test]
async fn a_package_that_somebody_installs_after_a_failure_stays() {
    let sample = Pip::sample();
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    assert!(last(&agent.apply(&host.documents[1].replace("app==", "no/such==")).await).starts_with("Failed"));
    shell(&host.node, "echo mine==1 > mine; srv/env/bin/python3 -I -m pip install -r $PWD/mine");
    host.apply(&agent, &host.documents[1], "").await;
    host.apply(&agent, EMPTY, "").await;
    assert_eq!(shell(&host.node, sample.probe), "mine-1");
}

#[tokio::test]
async fn a_key_stays_while_a_source_of_the_host_needs_it() {
    let sample = Repository::sample();
    let source = "echo 'deb [signed-by=/etc/apt/keyrings/v.asc] http://vendor other' > etc/apt/sources.list";
    let host = Host::new(String::new(), &sample, source);
    let agent = host.node.agent();
    host.apply(&agent, &host.documents[0], "").await;
    host.apply(&agent, EMPTY, "").await;
    assert_eq!(shell(&host.node, "ls etc/apt/*/*"), "etc/apt/keyrings/v.asc");
    assert_eq!(agent.applier.kept()[0].item, "file:/etc/apt/keyrings/v.asc");
}

#[tokio::test]
async fn a_package_with_only_a_setup_script_is_recorded_and_removed() {
    let egg = r#"cat >> bin/python3 <<'END'
[ "$2 $3" = '-m pip' ] || exit 0
mkdir -p app-1-py3.11.egg-info; rm -rf app-1.dist-info; echo ../app.py > app-1-py3.11.egg-info/installed-files.txt
END"#;
    let sample = Pip::sample();
    let host = Host::new(String::new(), &sample, &format!("{egg}\n:"));
    let agent = host.node.agent();
    host.apply(&agent, &host.documents[0], "").await;
    assert_eq!(shell(&host.node, "ls srv/env/lib/*/*/*.egg-info"), "installed-files.txt");
    host.apply(&agent, EMPTY, "").await;
    assert_eq!(shell(&host.node, "ls srv"), "");
}

#[tokio::test]
async fn a_hold_of_dnf_5_is_recognised_and_released() {
    let setup = r#"mkdir -p etc/dnf; echo ID=fedora > etc/os-release; printf '#!/bin/sh\n' | tee bin/rpm > bin/dnf
cat >> bin/dnf <<'END'
cd "${0%/*}/../etc/dnf"
case $* in
*' add app') printf '%s\n' '[[packages]]' 'name = "app"' '[[packages.conditions]]' 'key = "evr"' 'comparator = "="' > versionlock.toml ;;
*' delete app') rm versionlock.toml ;;
esac
END
chmod +x bin/rpm bin/dnf"#;
    let sample =
        Sample { setup, documents: ["steps: [{kind: holds, name: app, version: 1}]"; 2], ..PackageHold::sample() };
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    host.apply(&agent, &host.documents[0], "").await;
    assert_eq!(agent.applier.drifted().await, [""; 0]);
    assert_eq!(shell(&host.node, "ls etc/dnf"), "versionlock.toml");
    host.apply(&agent, EMPTY, "").await;
    assert_eq!(shell(&host.node, "ls etc/dnf"), "");
}

#[tokio::test]
async fn an_older_rpm_needs_a_plan_that_names_the_downgrade() {
    let setup = r#"echo ID=fedora > etc/os-release; printf app=1 > 1; printf app=2 > 2; printf '#!/bin/sh\n' | tee bin/rpm > bin/dnf
cat >> bin/rpm <<'END'
case $1 in -qp) cat "$3" ;; --query) printf 3 ;; --eval=*) echo $((FIRST > SECOND)) ;; esac
END
chmod +x bin/rpm bin/dnf"#;
    let sample = Sample { setup, ..PackageFile::sample() };
    let host = Host::new(String::new(), &sample, "");
    let events = host.node.agent().apply(&host.documents[0]).await.concat();
    assert!(events.contains("has a newer version of app"), "{events}");
}

#[tokio::test]
async fn a_pointer_of_git_lfs_in_a_checkout_is_named() {
    let setup = "git init -q r; cd r; echo 'version https://git-lfs.github.com/spec/v1' > model.bin; git add .
        git -c user.name=a -c user.email=a@example.org commit -qm one";
    let document = "steps: [{kind: git, name: /srv/app, git: 'file://$PWD/r', commit: $(git -C r rev-parse HEAD)}]";
    let sample = Sample { setup, documents: [document; 2], ..Archive::sample() };
    let host = Host::new(String::new(), &sample, "");
    let events = host.node.agent().apply(&host.documents[0]).await.concat();
    assert!(events.contains("model.bin is only a pointer of Git LFS"), "{events}");
}
