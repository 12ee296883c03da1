//! The commands for authors of recipes, and software from other sources than Debian.

use std::time::Duration;

use muster_testkit::guide::shell;
use muster_testkit::{HttpMock, Sandbox, count, program, require_nodes, wait_for};
use nix::sys::signal::Signal;

/// Includes the build of an image.
const LIMIT: Duration = Duration::from_mins(10);

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}

fn output(sandbox: &Sandbox, commands: &str) -> String {
    shell(sandbox, commands).wait().success().stdout.trim().to_owned()
}

#[test]
fn a_recipe_is_copied_from_the_commit_or_archive_that_its_hash_names() {
    let sandbox = new_sandbox();
    let commit = |text: &str| {
        sandbox.write("source/all/mine/recipe.yaml", text);
        output(
            &sandbox,
            "cd source; git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm c; git rev-parse HEAD",
        )
    };
    let (first, broken, _) = (commit("description: first\n"), commit("vras: {}\n"), commit("description: last\n"));
    let add = |words: &str| sandbox.muster(&["recipe", "add"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
    let described = || sandbox.muster(&["recipe", "show", "mine", "--json"]).success().json()["description"].clone();
    add(&format!("mine --git source --commit {first} --json")).success().json();
    assert_eq!(described(), "first");
    assert!(add(&format!("mine --git source --commit {broken}")).exits(65).stderr.contains("did you mean `vars`?"));
    assert!(add("mine --git source --commit main").exits(64).stderr.contains("write the whole hash"));
    assert!(add(&format!("mine --git source --commit {}", "0".repeat(40))).exits(64).stderr.contains("has no commit"));
    let sum = output(&sandbox, "tar -czf all.tgz -C source all; sha256sum all.tgz | cut -c 1-64");
    assert!(add(&format!("mine --archive all.tgz --sha256 {}", "0".repeat(64))).exits(1).stderr.contains(&sum));
    assert_eq!(described(), "first", "a failed update leaves the copy as it was");
    let archive = fs_err::read(sandbox.work().join("all.tgz")).unwrap();
    let server = HttpMock::start("127.0.0.1:0", move |_| (200, archive.clone()));
    add(&format!("mine --archive {}/all.tgz --sha256 {sum}", server.url())).success();
    assert_eq!(described(), "last");
    sandbox.muster(&["recipe", "new", "own"]).success();
    assert!(add(&format!("own --archive all.tgz --sha256 {sum}")).exits(64).stderr.contains("is not a copy"));
}

#[test]
#[ignore = "soak long"]
fn a_new_recipe_passes_its_test_and_a_broken_one_says_why_not() {
    require_nodes();
    let sandbox = new_sandbox().with_images();
    sandbox.muster(&["recipe", "new", "mine"]).success();
    let (only, scenarios) = count(("--only=scale", 2), ("--only=scale,crash,replace,restart,interrupt", 6));
    let report = sandbox.start(&["recipe", "test", "mine", only, "--json"]).wait_within(LIMIT).success().json();
    assert_eq!(report["scenarios"].as_array().unwrap().len(), scenarios, "{report}");
    output(
        &sandbox,
        "sed -i 's|^ExecStart=.*|Type=oneshot\\nExecStart=/bin/cat /no/such/file|' recipes/mine/server.service.j2",
    );
    let broken = sandbox.muster(&["recipe", "test", "mine"]).exits(1);
    assert!(broken.stdout.contains("/no/such/file: No such file or directory"), "{broken}");
    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"], serde_json::json!([]));
}

#[test]
fn an_interrupted_test_removes_its_cluster() {
    require_nodes();
    let sandbox = new_sandbox().with_images();
    sandbox.muster(&["recipe", "new", "mine"]).success();
    let clusters = || sandbox.muster(&["ls", "--json"]).success().json()["clusters"].as_array().unwrap().len();
    let running = sandbox.start(&["recipe", "test", "mine"]);
    wait_for("the cluster of the test", LIMIT, || (clusters() == 1).then_some(()));
    running.signal(Signal::SIGINT);
    let ended = running.wait().exits(130);
    assert!(ended.stderr.contains("Stopping the test.") && !ended.stderr.contains("warning"), "{ended}");
    assert_eq!(clusters(), 0);
}

/// Prints the hash of an archive that it puts into `served`, next to a signed repository with one package.
const SOURCES: &str = r"
mkdir -p served package/DEBIAN package/usr/share app-1; chmod 755 package/DEBIAN
echo packaged > package/usr/share/vendor; echo archived > app-1/file
printf 'Package: vendor\nVersion: 1\nArchitecture: all\nMaintainer: a <a@b>\nDescription: a\n' > package/DEBIAN/control
dpkg-deb --build package served/vendor.deb >&2; tar -czf served/app.tgz app-1; cd served
sum() { sha256sum $1 | cut -c 1-64; }
{ cat ../package/DEBIAN/control; printf 'Filename: vendor.deb\nSize: %s\nSHA256: %s\n' $(stat -c %s vendor.deb) $(sum vendor.deb); } > Packages
export GNUPGHOME=$(mktemp -d); trap 'gpgconf --kill gpg-agent; rm -rf $GNUPGHOME' EXIT
gpg --quiet --batch --passphrase '' --quick-generate-key a@b ed25519; gpg --armor --export > ../recipes/other/key.asc
printf 'Date: %s\nSHA256:\n %s %s Packages\n' $'Wed, 01 Jan 2020 00:00:00 UTC' $(sum Packages) $(stat -c %s Packages) | gpg --clearsign > InRelease
sum app.tgz
";

#[test]
#[ignore = "soak recipes"]
fn software_from_other_sources_is_in_the_image() {
    // Each run builds an image of its own, since the address of the server is part of it.
    require_nodes();
    let sandbox = new_sandbox().with_images();
    sandbox.write("recipes/other/key.asc", "");
    let sum = output(&sandbox, SOURCES);
    let served = sandbox.work().join("served");
    let server = HttpMock::start("127.0.0.1:0", move |request| {
        let name = request.path.rsplit('/').next().unwrap();
        fs_err::read(served.join(name)).map_or((404, Vec::new()), |content| (200, content))
    });
    let recipe = |sum: &str| {
        let url = server.url();
        let text = format!(
            "pip: {{ /opt/python: [six] }}\narchives: {{ /opt/app: {{ url: \"{url}/app.tgz\", sha256: \"{sum}\", strip: 1 }} }}\n\
             repositories: {{ vendor: {{ source: \"{url} ./\", key: key.asc, packages: [vendor] }} }}\n"
        );
        sandbox.write("recipes/other/recipe.yaml", &text);
    };
    let text = "cluster: other\ngroups:\n  n: { recipe: other, image: debian-12 }\n";
    sandbox.write("cluster.yaml", text);
    recipe(&"0".repeat(64));
    let refused = sandbox.start(&["up"]).wait_within(LIMIT).exits(1);
    assert!(format!("{refused}").contains(&format!("has the SHA-256 {sum}")), "{refused}");
    recipe(&sum);
    sandbox.start(&["up"]).wait_within(LIMIT).success();
    let script = "cat /opt/app/file /usr/share/vendor; /opt/python/bin/python -c 'import six; print(six.__name__)'";
    let run = |script: &str| sandbox.muster(&["exec", "n-1", "--", "sh", "-c", script]).success().stdout;
    assert_eq!(run(script), "archived\npackaged\nsix\n");

    // The node has no uplink, so the software can return only if it has stayed.
    let whole = fs_err::read_to_string(sandbox.work().join("recipes/other/recipe.yaml")).unwrap();
    let only_repository = whole.lines().last().unwrap();
    for recipe in [only_repository, &whole, only_repository] {
        sandbox.write("recipes/other/recipe.yaml", recipe);
        sandbox.start(&["up", "--yes"]).wait_within(LIMIT).success();
        assert_eq!(run(script), "archived\npackaged\nsix\n");
    }
    let status = sandbox.muster(&["status", "--json"]).success().json();
    let kept = status["kept"].as_array().unwrap().iter().filter(|kept| kept.to_string().contains("with the image"));
    for kept in kept {
        sandbox.muster(&["node", "kept", "rm", "n-1", kept["item"].as_str().unwrap(), "--yes"]).success();
    }
    assert_eq!(run("ls /opt"), "");
}
