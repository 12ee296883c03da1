//! Sends files with byte order marks, and one in Latin-1, to a controller through the API.

use muster_client::request::{File, Options, Plan, Source};
use muster_client::{Client, Endpoint};
use muster_testkit::require_nodes;

use crate::{Serving, new_sandbox};

const FILES: [(&str, &str); 4] = [
    (
        "/lab/lab.yaml",
        "cluster: lab\ngroups:\n  web:\n    recipe: app\n    cloud_init: init.yaml\n    files: { /srv/a: { template: a.j2 } }\n",
    ),
    ("/lab/init.yaml", "## template: jinja\nruncmd: ['echo {{ node.name }}']\n"),
    ("/lab/a.j2", "K\u{fc}che {{ node.name }}\n"),
    ("/lab/recipes/app/recipe.yaml", "files: { /srv/b: { content: K\u{fc}che } }\n"),
];

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
}

#[tokio::test]
async fn no_mark_changes_a_node_and_latin_1_is_refused_with_its_place() {
    require_nodes();
    let sandbox = new_sandbox();
    for (path, text) in FILES {
        sandbox.write(&path[1..], text);
    }
    sandbox.muster(&["up", "lab/lab.yaml"]).success();
    let serving = Serving::start(&sandbox, &[]);
    let client = Client::new(Endpoint::Socket(serving.socket.clone().into())).unwrap();
    let plan = async |encode: fn(&str) -> Vec<u8>| {
        let mut options = Options::default();
        options.files.extend(FILES.map(|(path, text)| File::new(path, &encode(text))));
        client.run(&Plan::new(Source::file(FILES[0].0)), &options).await
    };

    let marked: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{text}").into(),
        |text| utf16(text, u16::to_le_bytes),
        |text| utf16(text, u16::to_be_bytes),
    ];
    for encode in marked {
        let actions = plan(encode).await.unwrap().actions;
        assert_eq!(actions.iter().map(|action| action.verb.as_str()).collect::<Vec<_>>(), ["keep"], "{actions:?}");
    }

    let refused = plan(|text| text.chars().map(|letter| u8::try_from(letter).unwrap()).collect()).await.unwrap_err();
    assert!(format!("{refused:?}").contains("`recipe.yaml` is not UTF-8 in line 1, column 30"), "{refused:?}");
    serving.end().success();
}
