//! Copies random trees with injected errors, and compares the result with a model. `MUSTER_SEED=17` repeats one seed.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use muster_testkit::count;
use muster_testkit::storage::{StorageServer, content};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Lab, NO_SFTP, nodes, openssh};

/// Few, so that the two trees have many in common. The last is not UTF-8.
const NAMES: [&[u8]; 7] = [b"a", b"a-", b"-n *", b"\n'\"$x\\", "ü%2F ".as_bytes(), b"x.o", b"\xff"];

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    /// With its size and a hash.
    File(usize, u64),
    Folder,
    Link(PathBuf),
    Pipe,
}

type Tree = BTreeMap<PathBuf, Node>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    /// Keeps links.
    Machines,
    /// Follows links to files, and skips others.
    Storage,
    /// The same, with names in UTF-8, and with a target that has only files and folders.
    Objects,
}

struct Generator {
    random: StdRng,
    route: Route,
    outside: PathBuf,
}

impl Generator {
    fn fill(&mut self, folder: &Path, depth: u32, is_source: bool) {
        fs_err::create_dir_all(folder).unwrap();
        let is_plain = self.route == Route::Objects;
        for name in &NAMES[..NAMES.len() - usize::from(is_plain)] {
            let (path, random) = (folder.join(OsStr::from_bytes(name)), &mut self.random);
            match random.random_range(0..40) {
                0..12 => {
                    fs_err::write(&path, content(random.random(), *[0, 9, 9, 70_000].choose(random).unwrap())).unwrap();
                    let time = UNIX_EPOCH + Duration::from_millis(random.random_range(1..1 << 40));
                    std::fs::File::open(path).unwrap().set_modified(time).unwrap();
                }
                12..20 if depth > 0 => self.fill(&path, depth - 1, is_source),
                20..25 if is_source || !is_plain => {
                    let targets =
                        [self.outside.clone(), self.outside.join("a"), "a".into(), "..".into(), "none".into()];
                    std::os::unix::fs::symlink(targets.choose(random).unwrap(), path).unwrap();
                }
                25 if is_source || !is_plain => nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap(),
                _ => {}
            }
        }
    }
}

fn read(top: &Path, follows: bool) -> Tree {
    let (mut tree, mut folders) = (Tree::new(), vec![top.to_owned()]);
    while let Some(folder) = folders.pop() {
        for path in fs_err::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            let node = if path.is_symlink() && !(follows && path.is_file()) {
                Node::Link(path.read_link().unwrap())
            } else if path.is_file() {
                let data = fs_err::read(&path).unwrap();
                Node::File(data.len(), data.iter().fold(0, |hash: u64, byte| hash.wrapping_mul(31) ^ u64::from(*byte)))
            } else if path.is_dir() {
                folders.push(path.clone());
                Node::Folder
            } else {
                Node::Pipe
            };
            tree.insert(path.strip_prefix(top).unwrap().to_owned(), node);
        }
    }
    tree
}

/// The target after a complete copy.
fn expected(source: &Tree, target: &Tree, route: Route, delete: bool, exclude: bool) -> Tree {
    let is_skipped = |path: &Path| match source.get(path) {
        _ if exclude && path.ends_with("x.o") => true,
        Some(Node::Link(_)) => route != Route::Machines,
        node => node == Some(&Node::Pipe),
    };
    let is_untouched = |path: &Path| path.ancestors().any(is_skipped);
    let stays = |path: &Path| !delete || target.keys().any(|below| below.starts_with(path) && is_untouched(below));
    let (old, new) = (target.iter().filter(|it| stays(it.0)), source.iter().filter(|it| !is_untouched(it.0)));
    old.chain(new).map(|(path, node)| (path.clone(), node.clone())).collect()
}

/// Runs a script that copies `$W/source` to `$W/target` with the function `copy`. Returns whether that has succeeded.
fn check(lab: &Lab, route: Route, script: &str, seed: u64) -> bool {
    let world = lab.sandbox.work().join(format!("world-{seed}"));
    let (from, to) = (world.join("source"), world.join("target"));
    let mut generator = Generator { random: StdRng::seed_from_u64(seed), route, outside: world.join("outside") };
    lab.sandbox.write(&format!("world-{seed}/outside/a"), "outside");
    generator.fill(&from, 2, true);
    generator.fill(&to, 2, false);
    let others = || read(&world, false).into_iter().filter(|it| !it.0.starts_with("target")).collect::<Tree>();
    let (source, target, before) = (read(&from, route != Route::Machines), read(&to, false), others());
    let random = &mut generator.random;
    let (delete, exclude) = (random.random_bool(0.75), random.random_bool(0.4));
    let lockable: Vec<PathBuf> = source.keys().map(|path| from.join(path)).filter(|path| !path.is_symlink()).collect();
    let locked = lockable.choose(random).filter(|_| random.random_bool(0.2));
    let set_mode =
        |mode| locked.map(|path| fs_err::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap());
    let fault = match random.random_range(0..8) {
        0 => format!(
            "export REFUSED={}",
            ["write", "read", "readdir", "mkdir", "close", "lstat"].choose(random).unwrap()
        ),
        1 | 2 => format!("echo {} >~/cut", random.random_range(1..30)),
        3 => "trap '' XFSZ; ulimit -f 40".to_owned(),
        _ => ":".to_owned(),
    };
    let flags = [if delete { "--delete" } else { "" }, if exclude { "--exclude '*.o'" } else { "" }].join(" ");
    set_mode(0);
    // The state of a cluster is larger than the limit.
    let fault = if script.contains("n-1") { ":" } else { &fault };
    let copy = format!(r#"copy() ( set +x; {fault}; plain muster copy {flags} "$@" 2>&1 && echo copied-all || : )"#);
    let said = lab.script(&format!("W={} N={seed}; {copy}\n{script}", world.display()));
    set_mode(0o700);
    let (result, context) = (read(&to, false), format!("MUSTER_SEED={seed}: {script} {flags}; {fault}\n{said}"));
    assert_eq!(others(), before, "{context}");
    if said.contains("copied-all") {
        assert_eq!(result, expected(&source, &target, route, delete, exclude), "{context}");
    } else {
        assert!(said.contains("error: "), "{context}");
        for (path, node) in &result {
            assert!(
                [&source, &target].iter().any(|tree| tree.get(path) == Some(node)),
                "{}: {context}",
                path.display()
            );
        }
        let is_folder = |tree: &Tree, path: &Path| tree.get(path).map(|node| *node == Node::Folder);
        let is_replaced = |path: &Path| is_folder(&source, path).is_some_and(|it| Some(it) != is_folder(&target, path));
        for path in target.keys().filter(|path| !result.contains_key(*path)) {
            assert!(delete && path.ancestors().any(is_replaced), "{} is gone: {context}", path.display());
        }
    }
    lab.shell(&format!("rm -rf ~/cut {}", world.display()));
    said.contains("copied-all")
}

fn explore(lab: &Lab, route: Route, seeds: u64, scripts: &[&str]) {
    let only = std::env::var("MUSTER_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    for (script, first) in scripts.iter().zip((0..).step_by(1000)) {
        let seeds = only.map_or(first..first + count(seeds, 5 * seeds), |seed| seed..seed + 1);
        let results: Vec<bool> = seeds.map(|seed| check(lab, route, script, seed)).collect();
        assert!(only.is_some() || (results.contains(&true) && results.contains(&false)), "{script}: {results:?}");
    }
}

/// The server refuses one kind of request, or its first connection ends after some answers.
fn with_faulty_server() -> Lab {
    let server = openssh("${REFUSED:+-P $REFUSED}");
    let cut = format!("n=$(cat cut); rm cut; exec dd bs=1M count=$n status=none < <({server})");
    Lab::new().with_ssh(&format!("if [ -e cut ]; then {cut}; fi; {server}"))
}

#[test]
#[ignore = "soak long"]
fn between_file_systems() {
    let scripts =
        ["copy file://$W/source $W/target", "copy $W/source sftp://h$W/target", "copy sftp://h$W/source $W/target"];
    explore(&with_faulty_server(), Route::Storage, 20, &scripts);
}

#[test]
#[ignore = "soak long"]
fn to_and_from_hosts() {
    let scripts = ["copy --hosts $W/source h:$W/target", "copy --hosts h:$W/source $W/target"];
    explore(&with_faulty_server(), Route::Machines, 20, &scripts);
    explore(&Lab::new().with_ssh(NO_SFTP), Route::Machines, 8, &scripts);
}

#[test]
fn to_nodes() {
    let script = "tar -cP $W/target $W/outside | muster exec n-1 -- tar -xP; copy $W/source n-1:$W/target
        rm -r $W/target $W/outside; muster exec n-1 -- tar -cP $W | tar -xP";
    explore(&nodes::cluster(1), Route::Machines, 12, &[script]);
}

#[test]
fn to_and_from_s3() {
    let server = StorageServer::s3();
    let script = format!(
        "U={}-$N; muster data mkdir $U; muster copy $W/target $U; copy $W/source $U; muster copy --delete $U $W/target",
        server.s3_url("lab")
    );
    // Seed 8 has a folder in which everything is skipped.
    explore(&Lab::new(), Route::Objects, 9, &[&script]);
}
