//! Runs the recipe's programs without a cluster. Their folders are in a temporary one, and scripts stand in for Slurm and `mariadb`.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use muster_testkit::Running;
use tempfile::TempDir;

const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../recipes/slurm");
const FILES: [(&str, &str); 7] = [
    ("lib/read.sh", "lib/read.sh"),
    ("limits/limits.sh", "lib/limits.sh"),
    ("takeover/takeover.sh", "lib/takeover.sh"),
    ("limits/slurm-clean.sh", "bin/slurm-clean"),
    ("takeover/slurm-takeover.sh", "bin/slurm-takeover"),
    ("bin/slurm-lost-jobs.sh", "bin/slurm-lost-jobs"),
    ("mail/mailprog.sh", "bin/mailprog"),
];
const FOLDERS: [(&str, &str); 4] =
    [("/etc/slurm", "etc"), ("/usr/local/lib/slurm", "lib"), ("/var/lib/slurm", "state"), ("/run", "run")];

struct Node {
    folder: TempDir,
}

impl Node {
    fn new() -> Self {
        let node = Self { folder: tempfile::tempdir().unwrap() };
        node.run("mkdir bin etc lib state run; touch etc/settings");
        for (source, target) in FILES {
            let mut text = fs_err::read_to_string(format!("{RECIPE}/{source}")).unwrap();
            for (real, own) in FOLDERS {
                for before in [' ', '='] {
                    text = text.replace(&format!("{before}{real}"), &format!("{before}{}/{own}", node.root()));
                }
            }
            node.install(target, &text.replace("\nPATH=", &format!("\nPATH={}/bin:", node.root())));
        }
        node
    }

    fn root(&self) -> String {
        fs_err::canonicalize(self.folder.path()).unwrap().display().to_string()
    }

    fn install(&self, path: &str, text: &str) {
        let path = self.folder.path().join(path);
        fs_err::write(&path, text).unwrap();
        fs_err::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// The script runs in the node's folder.
    fn stand_in(&self, program: &str, script: &str) {
        self.install(&format!("bin/{program}"), &format!("#!/bin/sh\ncd {}\n{script}\n", self.root()));
    }

    /// Returns the words that it has printed.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command.current_dir(self.root()).args(["-ec", &format!("PATH=$PWD/bin:$PATH\n{script}")]);
        Running::start(command).wait().success().stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// It has `scratch/top/old`, and a `clean_after` of 30 days about which the plan has asked.
    fn with_scratch() -> Self {
        let node = Self::new();
        node.stand_in("squeue", "true");
        node.stand_in("findmnt", "echo rw,relatime");
        node.stand_in("date", r#"exec /bin/date -d "+$(cat days) days" "$@""#);
        node.run(
            r#"mkdir -p scratch/top; touch scratch/top/old
            echo "clean_after=$PWD/scratch=2592000 examined=$(stat -c %i.%W scratch)" > etc/settings"#,
        );
        node
    }

    /// Returns the files that are left.
    #[track_caller]
    fn clean_after_days(&self, days: u32) -> String {
        self.run(&format!(
            "echo {days} > days; rm -f run/slurm-clean.users; slurm-clean run > /dev/null || test -e run/muster/warnings/slurm-clean
            find scratch -type f -printf '%P\\n' | sort"
        ))
    }
}

#[test]
fn a_folder_that_is_moved_in_gets_the_whole_time() {
    let node = Node::with_scratch();
    node.run("mkdir -p project/deep; touch project/deep/data");
    assert_eq!(node.run("echo 31 > days; slurm-clean list"), format!("{}/scratch/top/old", node.root()));

    node.run("mv project scratch/top");
    assert_eq!(node.clean_after_days(31), "top/project/deep/data");
    assert_eq!(node.clean_after_days(60), "top/project/deep/data");
    assert_eq!(node.clean_after_days(62), "");
}

#[test]
fn the_first_cleaning_recognizes_a_moved_folder_by_its_dates() {
    let node = Node::with_scratch();
    let arrivals = node.run(
        r#"mkdir -p project/deep; touch -d 2001-01-01 project; mv project scratch; echo 0 > days
        . lib/limits.sh; folder_arrivals "$PWD/scratch" > arrivals
        for folder in top project project/deep; do grep -c "^$(stat -c %i scratch/$folder) [1-9]" arrivals || true; done"#,
    );
    assert_eq!(arrivals, "0 1 1");
}

#[test]
fn a_folder_that_is_moved_out_during_the_search_is_left() {
    let node = Node::with_scratch();
    node.clean_after_days(0);
    let rescue = r#"echo 31 > days; top=$PWD; cd scratch/top; mv "$top/scratch/top" "$top/saved"
        slurm-clean files run "$top/scratch" "$top"/state/cleaning/* ./old; ls"#;
    assert_eq!(node.run(rescue), "old");
}

#[test]
fn files_get_the_whole_time_on_another_disk_and_after_an_outage() {
    let node = Node::with_scratch();
    node.run("mv scratch former; mkdir -p scratch/top; touch scratch/top/unseen");
    assert_eq!(node.clean_after_days(31), "top/unseen");
    assert_eq!(node.clean_after_days(62), "");

    let node = Node::with_scratch();
    node.clean_after_days(0);
    node.run("touch -d '8 days ago' state/cleaning/*");
    assert_eq!(node.clean_after_days(31), "top/old");
    assert_eq!(node.clean_after_days(62), "");
}

#[test]
fn nothing_is_deleted_unless_jobs_and_reads_are_known() {
    let node = Node::with_scratch();
    let warning = || node.run("cat run/muster/warnings/slurm-clean");
    node.stand_in("squeue", "test -e asked || { touch asked; exit 1; }");
    assert_eq!(node.clean_after_days(31), "top/old");
    assert!(warning().contains("Slurm does not tell who has jobs"));

    node.stand_in("squeue", r#"test -n "$SQUEUE_USERS" || echo "$(id -u) None""#);
    node.run("SQUEUE_USERS=nobody slurm-clean run; test -e scratch/top/old");

    node.stand_in("squeue", "true");
    node.stand_in("findmnt", "echo rw,noatime");
    assert_eq!(node.clean_after_days(31), "top/old");
    assert!(warning().contains("instead of `noatime`"));
}

#[test]
fn homes_and_other_shared_folders_within_scratch_are_not_cleaned() {
    let node = Node::with_scratch();
    node.stand_in("getent", r#"echo "ada:x:2001:2001::$PWD/scratch/our homes/ada:/bin/sh""#);
    node.run(
        r#"mkdir -p 'scratch/our homes/ada' scratch/projects; touch 'scratch/our homes/ada/thesis' scratch/projects/data
        ln -s scratch/projects projects; echo "kept_folders=$PWD/projects" >> etc/settings"#,
    );
    assert_eq!(node.clean_after_days(31), "our homes/ada/thesis projects/data");
}

#[test]
fn the_plan_asks_about_a_quota_that_is_or_may_be_exceeded() {
    let node = Node::new();
    let risks = |limit: u32| node.run(&format!(". lib/limits.sh; echo 2001 {limit} ada /home/ada | quota_risks /"));
    node.stand_in("quotaon", "exit 1");
    node.stand_in("df", "echo 5000");
    // A file, one with two names, and one of another user.
    node.stand_in("find", "printf '%s\\n' '2001 600 1 f' '2001 600 2 f' '2001 600 2 f' '2002 900 1 f'");
    assert_eq!(risks(1200), "");
    assert!(risks(1199).starts_with("warning: the home of ada is above its quota"));
    assert!(risks(1199).contains("interrupts_work:"));

    node.stand_in("find", "exit 124");
    assert!(risks(1200).contains("interrupts_work:"));
    assert_eq!(risks(6000), "");
}

#[test]
fn only_a_job_whose_client_was_seen_before_the_boot_is_cancelled() {
    let node = Node::new();
    node.stand_in("scancel", "echo $1 >> cancelled");
    node.stand_in("sstat", "case $* in *--jobs=2*) echo 2.0 ;; esac");
    node.stand_in("squeue", "cat queue");
    // This shell is the client of the jobs 1, 2 and 3. Job 4 is from another node, and job 5 is a batch job.
    node.run(
        r#"echo "echo $$" > bin/pidof; chmod +x bin/pidof; here="$(cut -d ' ' -f 6 /proc/$$/stat) $(id -u)"
        printf '%s\n' "1 100 $here 0" "2 100 $here 0" "3 100 $here 0" "4 100 4194305 $(id -u) 0" "5 100 $here 1" > queue
        slurm-lost-jobs clients; slurm-lost-jobs clients; test ! -e cancelled"#,
    );

    // After the boot, the number 3 belongs to another job.
    node.stand_in("pidof", "exit 1");
    assert_eq!(node.run("rm run/*; sed -i 's/^3 100/3 200/' queue; slurm-lost-jobs clients > log; cat cancelled"), "1");
}

#[test]
fn a_takeover_continues_only_after_a_dump() {
    let node = Node::new();
    node.stand_in("systemctl", r#"[ "$1" != stop ] || touch stopped"#);
    node.stand_in("slurmctld", "echo slurm-wlm 22.05.8");
    node.install("lib/dump", "#!/bin/sh\necho \"$2\" > \"$MUSTER_BACKUP_FOLDER/databases.sql\"\n");
    node.run("mkdir saved; ln -s $PWD/saved state-takeover; echo cluster=lab continues=yes > etc/settings");

    node.stand_in("mariadb", "test ! -e stopped && echo 0");
    node.run("if slurm-takeover; then exit 1; fi; test -L state-takeover");

    // The database has tables, but none of this cluster.
    node.stand_in("mariadb", "case $* in *_table*) echo 0 ;; *) echo 20 ;; esac");
    assert_eq!(node.run("slurm-takeover > log; cat saved/databases.sql"), "slurm_acct_db");
}

#[test]
fn the_command_mail_gets_only_addresses() {
    let node = Node::new();
    node.stand_in("mail", r#"echo "$3""#);
    let given = "ada ada@example.org,ben -V '|id' /tmp/file ada,/tmp/file 'ada -V'";
    let passed = node.run(&format!("for to in {given}; do mailprog -s Ended \"$to\" > said && cat said; done; true"));
    assert_eq!(passed, "ada ada@example.org,ben");
}
