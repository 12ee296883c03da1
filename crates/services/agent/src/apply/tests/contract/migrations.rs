//! Starts the agent on the files of earlier releases.
//!
//! Those in `recorded` are from a real host. Version 0.4 had applied a recipe with an archive and a unit, and then an edit of
//! the unit's file `/srv/app` from `one` to `two`, which was still on trial. The files of 0.5 are from after its upgrade.

use muster_api::{ConfigPhase, TrialOrder, TrialRequest, TrialStage};
use muster_cloudinit::{StepKind, Unit, document_hash, parse_document};
use muster_stdx::Supervisor;
use muster_types::Generation;
use serde_json::{Value, json};

use super::tree::Tree;
use super::{EMPTY, Host, shell};
use crate::apply::steps::kinds::Applies as _;
use crate::apply::tests::{Agent, Node, config_in, last, reported, request, until};
use crate::apply::{Applier, ApplyError};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/apply/tests/contract/recorded");
/// Newer than that of the recorded journals.
const GENERATION: u64 = 100;
/// What an upgrade runs when it restores the former agent.
const WAY_BACK: &str = "cd ../state && cp -a before-migration/. . && rm -r before-migration migrated && echo back";
/// Shows whether the unit has restarted, the command has run again, or the archive has been unpacked.
const HISTORY: &str = "cat units/app.service.active runs opt/app/bin/app";
const UNDISTURBED: &str = "started installed";

/// A host as that release has left it.
fn host_of(release: &str) -> Node {
    let mut node = Host::new(String::new(), &Unit::sample(), "").node;
    shell(
        &node,
        &format!("mkdir -m 711 ../state; cp -r {RECORDED}/{release}/apply ../state; chmod 700 ../state/apply"),
    );
    shell(&node, &format!("chmod 600 ../state/apply/*; cp -r {RECORDED}/{release}/changes var/lib/muster-host"));
    for step in parse_document(&stored_document(&node)).unwrap().steps {
        let StepKind::File(file) = step.kind else { continue };
        node.write(&file.path[1..], std::str::from_utf8(&file.content).unwrap());
        shell(&node, &format!("chmod {:o} .{}", file.mode.unwrap_or(0o644), file.path));
    }
    node.write("opt/app/bin/app", "installed\n");
    node.write("var/lib/muster-units/app", "");
    node.write("var/lib/muster-setup/archives-opt-app", &shell(&node, "sha256sum < etc/muster/setup/archives-opt-app"));
    shell(&node, "bin/systemctl enable app.service; echo started > units/app.service.active");
    node.boot = journal(&node).last().unwrap()["boot"].as_str().unwrap().to_owned();
    node
}

fn journal(node: &Node) -> Vec<Value> {
    let text = fs_err::read_to_string(node.state_dir().join("apply/journal")).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn stored_document(node: &Node) -> String {
    journal(node)[0]["document"].as_str().unwrap().to_owned()
}

async fn apply(agent: &Agent, document: &str) -> Vec<String> {
    reported(agent.applier.apply(request(GENERATION, document)).await.unwrap()).await
}

/// The node has a finished document with typed steps, and the same steps in a new document change nothing.
async fn assert_taken_over(node: &Node, hash: &str) {
    let agent = node.agent();
    let state = agent.applier.state().unwrap();
    assert_eq!((state.hash.as_str(), state.phase), (hash, ConfigPhase::Done));
    assert!(agent.outcomes().contains("units[app.service]=done"), "{}", agent.outcomes());
    assert!(!agent.outcomes().contains("pending"), "{}", agent.outcomes());
    assert_eq!(agent.applier.drifted().await, [""; 0]);
    assert_eq!(shell(node, "ls etc/muster/units"), "app");

    let rendered = stored_document(node).replace(&format!("# converted from {hash}\n"), "");
    let events = apply(&agent, &rendered).await;
    assert!(last(&events).starts_with("Done 0/"), "{events:#?}");
    assert_eq!(shell(node, HISTORY), UNDISTURBED);
    assert_eq!(shell(node, "find etc/muster -type f; ls ../state | grep migrat"), "migrated");
    agent.end().await;
}

#[tokio::test]
async fn scripts_become_typed_steps_and_nothing_runs_again() {
    for release in ["0.4", "0.5"] {
        let node = host_of(release);
        assert_taken_over(&node, &document_hash(&stored_document(&node))).await;
    }
}

#[tokio::test]
async fn what_scripts_have_set_up_is_undone_or_listed_with_its_recipe() {
    let node = host_of("0.4");
    let agent = node.agent();
    assert!(last(&apply(&agent, EMPTY).await).starts_with("Done"), "{}", agent.outcomes());
    assert_eq!(shell(&node, "ls units | grep app; find etc -name 'muster*.conf'; cat opt/app/bin/app"), "installed");
    let kept = agent.applier.kept();
    let archive = kept.iter().find(|kept| kept.item == "archive:/opt/app").unwrap();
    assert_eq!(archive.recipe.as_deref(), Some("tools"));
}

#[tokio::test]
async fn an_open_trial_returns_to_its_document_without_scripts() {
    let node = host_of("0.4");
    let agent = node.agent();
    let order = |order| agent.applier.order_trial(TrialRequest { generation: Generation(GENERATION), order });
    until(async || order(TrialOrder::Revert).await.unwrap() != TrialStage::Reverting).await;
    assert_eq!(order(TrialOrder::Extend).await.unwrap(), TrialStage::Reverted);
    assert_eq!(shell(&node, &format!("{HISTORY}; find etc/muster -type f")), "one installed");
}

#[tokio::test]
async fn the_former_agent_gets_its_files_back_and_the_migrations_run_again() {
    let node = host_of("0.4");
    let hash = document_hash(&stored_document(&node));
    let state =
        "cd ../state; stat -c %a . apply apply/journal; cd apply; cat journal grants removed.json trial.json | cksum";
    let (before, root) = (shell(&node, state), Tree::read(&node.root()));
    node.agent().end().await;
    assert_ne!(shell(&node, state), before);

    assert_eq!(shell(&node, WAY_BACK), "back");
    assert_eq!(shell(&node, state), before);
    let mut changed = root.changed_paths(&Tree::read(&node.root()));
    changed.retain(|path| !path.starts_with("var/lib/muster-host"));
    assert_eq!(changed, [""; 0]);
    assert_taken_over(&node, &hash).await;
}

#[tokio::test]
async fn a_migration_continues_after_a_kill_between_any_two_files() {
    let in_order = ["trial.json", "removed.json", "journal"];
    for written in 0..=in_order.len() {
        let node = host_of("0.4");
        let hash = document_hash(&stored_document(&node));
        node.agent().end().await;
        shell(&node, r#"sed -i 's/"finished":[0-9]*/"finished":3/' ../state/migrated"#);
        for name in &in_order[written..] {
            shell(&node, &format!("cd ../state; cp before-migration/apply/{name} apply"));
        }

        node.agent().end().await;
        let originals = format!("cd ../state/before-migration/apply && diff . {RECORDED}/0.4/apply | grep -v ^Only");
        assert_eq!(shell(&node, &originals), "", "after {written} files");
        assert_taken_over(&node, &hash).await;
    }
}

#[tokio::test]
async fn the_agent_does_not_start_with_a_journal_that_it_cannot_convert() {
    let node = host_of("0.4");
    let hash = document_hash(&stored_document(&node));
    shell(&node, "cd ../state/apply; mv journal sound; echo damaged > journal");
    let error = Applier::open(config_in(node.folder.path(), &node.boot, false), Supervisor::new()).unwrap_err();
    assert!(matches!(error, ApplyError::Migration(_)) && error.to_string().contains("journal"), "{error}");

    shell(&node, "cd ../state/apply; mv sound journal");
    assert_taken_over(&node, &hash).await;
}

#[tokio::test]
async fn other_damaged_records_hold_up_no_upgrade() {
    let node = host_of("0.4");
    shell(&node, "cd ../state/apply; echo damaged > removed.json; echo damaged > trial.json");
    let agent = node.agent();
    assert!(last(&apply(&agent, EMPTY).await).starts_with("Done"), "{}", agent.outcomes());
    let reported = format!("{:?}", agent.applier.damaged_records().unwrap());
    assert!(reported.contains("removed.json"), "{reported}");
}

#[tokio::test]
async fn a_created_machine_without_a_ledger_keeps_the_files_whose_origin_is_unknown() {
    // Version 0.3 has the same journal, and none of these files.
    let node = host_of("0.4");
    shell(&node, "rm -r var/lib/muster-host ../state/apply/removed.json ../state/apply/trial*");
    let agent = node.agent();
    assert!(last(&apply(&agent, EMPTY).await).starts_with("Done"), "{}", agent.outcomes());
    assert_eq!(shell(&node, "ls units | grep app; find etc/muster -type f; cat srv/app"), "two");
    assert!(agent.applier.kept().iter().any(|kept| kept.item == "file:/srv/app"), "{:?}", agent.applier.kept());
}

#[tokio::test]
async fn the_access_of_the_last_document_is_listed_also_after_the_way_back() {
    let node = Node::new();
    fs_err::create_dir_all(node.state_dir().join("apply")).unwrap();
    for user in ["ann", "bob"] {
        // Version 0.2 keeps no list.
        let document = format!("users: [{{ name: {user}, ssh_authorized_keys: [ssh-rsa AAAAkey] }}]");
        let hash = document_hash(&document);
        let head = json!({ "r": "head", "v": 1, "generation": 1, "hash": hash, "document": document });
        let finished = json!({ "r": "finished", "phase": "done", "boot": node.boot });
        fs_err::write(node.state_dir().join("apply/journal"), format!("{head}\n{finished}\n")).unwrap();

        let agent = node.agent();
        assert_eq!(agent.applier.shared.grants().holders_of_keys().unwrap(), [user]);
        agent.end().await;
        assert_eq!(shell(&node, WAY_BACK), "back");
    }
}

#[tokio::test]
async fn a_new_node_runs_no_migration() {
    let node = Node::new();
    node.agent().end().await;
    node.agent().end().await;
    assert_eq!(shell(&node, "ls ../state | grep migrat; find . -type f"), "migrated");
}
