//! The page of each message code: its example must cause exactly that message.

use muster_testkit::{Sandbox, figure, program, scenarios};

/// The files of an example: each follows a line with its name; the first one may be the cluster file.
fn files(page: &str) -> Vec<(String, String)> {
    let mut files = Vec::new();
    let mut name = "cluster.yaml".to_owned();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(label) = line.strip_prefix('`').and_then(|line| line.strip_suffix("`:")) {
            label.clone_into(&mut name);
        } else if line == "```yaml" {
            let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            files.push((name.clone(), text.join("\n") + "\n"));
        }
    }
    files
}

scenarios! {
    "codes.scenarios.md":
    a_code_is_explained_with_an_example_and_a_remedy,
}

#[test]
fn each_example_causes_what_its_page_is_about() {
    let sandbox = Sandbox::new(program!());
    let explained = sandbox.muster(&["explain", "--json"]).success().json();
    let mut tried = 0;
    for entry in explained["codes"].as_array().unwrap() {
        let (code, page) = (entry["code"].as_str().unwrap(), entry["page"].as_str().unwrap());
        let files = files(page);
        // Examples that need a damaged file or a special program are not run.
        let Some((main, _)) = files.first() else { continue };
        for (name, text) in &files {
            sandbox.write(&format!("{code}/{name}"), text);
        }
        let main = format!("{code}/{main}");
        let mut arguments = vec!["validate", &main];
        if main.ends_with("infra.yaml") {
            arguments.extend(["--provider", "local"]);
        }
        let output = sandbox.muster(&arguments);
        assert!(output.stderr.lines().any(|line| line == code), "the example of {code} does not cause it: {output}");
        tried += 1;
    }
    figure("examples-of-codes", tried);
    assert!(tried > 60, "only {tried} examples were found");
}
