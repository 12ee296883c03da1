//! Nodes that were configured when templates were read in another way: they are given the right files, keep their machines, and run no
//! command again.
//!
//! The documents are those that `muster file render` printed for these files then.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use muster_doc::{SourceMap, Tree, parse};
use muster_engine::compile::{Compiled, DesiredNode, Members, NodeValues, Options, RenderFault, Rendered, Source};
use muster_engine::{DesiredState, Exit, Providers};
use muster_files::Disk;
use muster_occopus_compile::{NodeDefinitions, Occopus, compile};
use muster_plan::{Plan, Verb};
use muster_provider::Factory;
use muster_store::Store as _;
use muster_types::{ClusterName, GroupName, NodeName};
use tokio_util::sync::CancellationToken;

use crate::occopus::Fake;
use crate::support::{World, dead_holder};

const FILE: &str = r#"
cluster: demo
vars: { release: 1.30, gss: false, names: [ann, bob], job: "* * * * * root /bin/true" }
groups:
  web:
    files:
      /etc/demo/sshd_config: |
        GSSAPIAuthentication {% if vars.gss %}yes{% else %}no{% endif %}
        AllowUsers{% for name in vars.names %} {{ name }}{% endfor %}
        Port 22
      /etc/cron.d/job: "{{ vars.job }}\n"
    cloud_init:
      runcmd:
        - echo {{ vars.release }} > /srv/release
        - |
          export MODE={% if vars.gss %}prod{% else %}lab{% endif %}
          echo "$MODE" > /srv/mode
        - touch /srv/last
"#;

const DOCUMENT: &str = r#"#cloud-config
hostname: web-1
write_files:
  - path: /etc/demo/sshd_config
    content: |
      GSSAPIAuthentication noAllowUsers ann bobPort 22
  - path: /etc/cron.d/job
    content: "* * * * * root /bin/true"
runcmd:
  - echo 1.3 > /srv/release
  - |
    export MODE=labecho "$MODE" > /srv/mode
  - touch /srv/last
"#;

const INFRASTRUCTURE: &str = "infra_name: demo\nuser_id: u\nnodes: [{ name: worker, type: worker }]\n";

const DEFINITIONS: &str = r#"
'node_def:worker':
  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }
    contextualisation:
      type: cloudinit
      context_template:
        write_files:
          - path: /srv/pick
            content: |
              echo "${#all[@]} names"
              echo "last is ${!#}"
        runcmd:
          - |
            set -- a b
            echo ${#all[@]} > /srv/count
            echo ${!#} > /srv/last
    health_check: { ping: false }
"#;

const OCCOPUS_DOCUMENT: &str = r#"#cloud-config
hostname: worker-1
muster:
  keep_going: true
write_files:
  - path: /srv/pick
    content: |
      echo "$"
runcmd:
  - |
    set -- a b
    echo $ > /srv/last
"#;

/// A program that gives its nodes this document.
struct Before<'a> {
    compiled: &'a Compiled,
    document: &'static str,
}

impl DesiredState for Before<'_> {
    fn cluster(&self) -> &ClusterName {
        self.compiled.cluster()
    }

    fn file(&self) -> &str {
        self.compiled.file()
    }

    fn settings(&self, provider: &str) -> Option<String> {
        DesiredState::settings(self.compiled, provider)
    }

    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        self.compiled.desired(existing, scaled)
    }

    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        let document = muster_cloudinit::Document::parse(self.document).unwrap();
        Ok(Rendered { document, ..self.compiled.render(node, members)? })
    }
}

fn file(path: &str, text: &str) -> Source {
    Source { path: path.into(), text: text.into(), folder: PathBuf::new() }
}

fn compiled(source: Source) -> Compiled {
    let definitions = [file("definitions.yaml", DEFINITIONS)];
    let occopus = Occopus { definitions: NodeDefinitions::Given(&definitions), ..Occopus::default() };
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(Fake)];
    let provider = Some("fake");
    let options = Options {
        provider,
        image: None,
        name: None,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    compile(source, &options, occopus).unwrap_or_else(|rejected| {
        panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
    })
}

async fn up(world: &World, desired_state: &dyn DesiredState) -> Plan {
    let process = world.process_with(&crate::support::Mortality::default(), |config| {
        config.providers = Providers::new("fake", Arc::new(world.cloud.provider()));
    });
    process.engine.lease(desired_state.cluster()).await.unwrap();
    let prepared = process.engine.plan(desired_state).await.unwrap();
    let plan = prepared.plan().clone();
    let outcome = process.engine.up(desired_state, prepared, CancellationToken::new()).await.unwrap();
    assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
    plan
}

/// Earlier releases have not recorded in which form commands ran.
async fn forget_forms(world: &World, compiled: &Compiled) {
    let lease = world.store.acquire(compiled.cluster(), &dead_holder(), 60_000).await.unwrap();
    for mut record in world.store.nodes(compiled.cluster()).await.unwrap() {
        record.values.remove(NodeValues::RAN_AS).unwrap();
        world.store.put_node(&record, lease.generation).await.unwrap();
    }
    world.store.release(&lease).await.unwrap();
}

/// The first file and the commands that a node has.
fn given(world: &World, node: &str) -> (String, Tree) {
    let document = world.agents.memory_of(node).document;
    let tree = parse(&mut SourceMap::default(), "document", &document).0.unwrap();
    let files = tree.get("write_files").and_then(Tree::as_seq).unwrap();
    (files[0].get("content").unwrap().as_str().unwrap().to_owned(), tree.get("runcmd").unwrap().clone())
}

/// Brings a cluster up by the earlier rules, and continues with it.
async fn goes_on(source: Source, node: &str, document: &'static str) -> (World, Compiled, String) {
    let (world, compiled) = (World::new(), compiled(source));
    up(&world, &Before { compiled: &compiled, document }).await;
    forget_forms(&world, &compiled).await;
    let (old, ran) = given(&world, node);
    let plan = up(&world, &compiled).await;
    let actions: Vec<_> = plan.actions().iter().map(|action| (action.verb, action.reason.as_str())).collect();
    let reason = "its configuration changed";
    assert_eq!(actions, [(Verb::Configure, reason)]);
    let (new, still) = given(&world, node);
    assert_ne!(new, old);
    assert!(still.same(&ran), "commands that have run stay as they ran:\n{}", muster_doc::emit(&still));
    let plan = up(&world, &compiled).await;
    assert!(plan.is_empty(), "{plan}");
    (world, compiled, new)
}

#[tokio::test]
async fn what_has_run_does_not_run_again_where_only_its_reading_is_another() {
    let (world, _, new) = goes_on(file("cluster.yaml", FILE), "web-1", DOCUMENT).await;
    assert_eq!(new, "GSSAPIAuthentication no\nAllowUsers ann bob\nPort 22\n");
    // What is new in the file runs; changed commands are reported as usual.
    let more = compiled(file("cluster.yaml", &format!("{FILE}        - echo {{{{ vars.release }}}}\n")));
    let plan = up(&world, &more).await;
    assert_eq!(plan.actions()[0].steps, ["runcmd[3]"]);
    let (_, commands) = given(&world, "web-1");
    let commands: Vec<&str> = commands.as_seq().unwrap().iter().filter_map(Tree::as_str).collect();
    assert_eq!((commands[0], commands[3]), ("echo 1.3 > /srv/release", "echo 1.30"));
    let changed = compiled(file("cluster.yaml", &FILE.replace("/srv/release", "/srv/version")));
    let plan = world.process().engine.plan(&changed).await.unwrap();
    assert_eq!(plan.actions()[0].verb, Verb::Replace);
}

#[tokio::test]
async fn the_former_rules_hide_no_edit_of_a_command_that_ran_by_today_s() {
    let with_release = |release: &str| compiled(file("cluster.yaml", &FILE.replace("1.30", release)));
    let world = World::new();
    up(&world, &with_release("1.3")).await;
    let plan = world.process().engine.plan(&with_release("1.30")).await.unwrap();
    assert_eq!(plan.actions()[0].verb, Verb::Replace);
}

#[tokio::test]
async fn occopus_nodes_get_the_lines_that_they_lost() {
    let (_, _, new) = goes_on(file("infra.yaml", INFRASTRUCTURE), "worker-1", OCCOPUS_DOCUMENT).await;
    assert_eq!(new, "echo \"${#all[@]} names\"\necho \"last is ${!#}\"\n");
}
