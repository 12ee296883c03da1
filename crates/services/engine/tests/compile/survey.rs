//! Tests what recipes decide from the answers of their surveys.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::NodeFacts;
use muster_engine::compile::{NodeValues, Options, Source, Survey, SurveyedNode, compile};
use muster_files::Disk;
use muster_provider::Factory;
use muster_provider::fake::{FakeCloud, FakeFactory};
use muster_types::NodeName;

/// The decisions of `nfs` for clients in a cloud. Each is `new`, or has a machine that is `off` or says this key.
fn decisions_of_nfs(clients: &[&str]) -> Vec<String> {
    let text = format!(
        "cluster: lab\nprovider: fake\ngroups: {{ files: {{ recipe: nfs/server }}, web: {{ recipe: nfs/client, count: {} }} }}",
        clients.len()
    );
    let source = Source { path: "cluster.yaml".to_owned(), text: text.into(), folder: "/nonexistent".into() };
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(FakeFactory::new(&FakeCloud::new()))];
    let options = Options {
        provider: None,
        image: None,
        name: None,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    let file = compile(source, &options).unwrap_or_else(|rejected| panic!("{:?}", rejected.diagnostics));

    let answer = |(state, number): (&&str, u32)| SurveyedNode {
        name: NodeName::new(format!("web-{number}")).expect("a valid name"),
        provider: "fake".to_owned(),
        system: None,
        is_configured: *state != "new",
        is_outdated: false,
        said: match *state {
            "new" | "off" => BTreeMap::new(),
            key => [(key.to_owned(), "yes".to_owned())].into(),
        },
    };
    let answers: Vec<SurveyedNode> = clients.iter().zip(1..).map(answer).collect();
    let mut members = super::common::members(&file);
    for member in members.0.values_mut() {
        member.facts = Some(NodeFacts::default());
        member.values = NodeValues::placeholders("unknown");
    }
    let text = Survey { file: &file, recipe: "nfs" }.decide(&answers[0].name, &members, &answers).expect("it renders");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(|line| line.split(':').next().unwrap_or(line).to_owned()).collect()
}

#[test]
fn none_of_several_clients_of_nfs_gets_sftp_without_a_question() {
    let accepts = "* set accepts_sftp yes";
    let cases: [(&[&str], &[&str]); 7] = [
        (&["new"], &[]),
        (&["new", "new"], &["web-1 set needs_nfs yes", "web-2 set needs_nfs yes"]),
        (&["has_answered", "off"], &["web-1 set needs_nfs yes"]),
        (&["has_answered", "lacks_nfs"], &["web-2 interrupts_work", accepts]),
        (&["shares_by_sftp"], &[]),
        (&["shares_by_sftp", "new"], &["web-1 interrupts_work", "web-2 interrupts_work", accepts]),
        (&["shares_by_sftp", "off", "new"], &[accepts]),
    ];
    for (clients, expected) in cases {
        assert_eq!(decisions_of_nfs(clients), expected, "{clients:?}");
    }
}
