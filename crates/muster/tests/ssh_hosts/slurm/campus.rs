//! A head `a1` and a compute node `a2` that can lose power and fill up, with the users `student` and `ada`.

use std::time::{Duration, Instant};

use muster_testkit::{Imitation, Output, wait_for};

use crate::lab::{Lab, PATIENCE};
use crate::systems;

pub(super) const HEAD: &str = "a1";
pub(super) const COMPUTE: &str = "a2";
const RUN_TIME_MAX: Duration = Duration::from_mins(15);

pub(super) struct Campus {
    pub(super) lab: Lab,
}

impl Campus {
    pub(super) fn new() -> Self {
        Self { lab: systems::imitation(Imitation::Ubuntu2404, 2, &[systems::SLURM]) }
    }

    /// `vars` are further entries in flow style, and `top` further lines of the file.
    pub(super) fn describe(&self, vars: &str, top: &str) {
        let key = fs_err::read_to_string(self.lab.hosts.key().with_extension("pub")).unwrap();
        let file = format!(
            "cluster: lab
ssh: {{ user: admin }}
vars: {{
  users: [{{ name: student, uid: 5001, ssh_authorized_keys: ['{}'] }}, {{ name: ada, uid: 5002 }}],
  {vars} }}
groups:
  head: {{ recipe: slurm/head, hosts: [{HEAD}] }}
  compute: {{ recipe: slurm/compute, hosts: [{COMPUTE}] }}
{top}
",
            key.trim()
        );
        self.lab.sandbox.write("cluster.yaml", &file);
    }

    pub(super) fn muster(&self, line: &str) -> Output {
        self.lab.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(RUN_TIME_MAX)
    }

    #[track_caller]
    pub(super) fn up(&self, vars: &str) -> Output {
        self.describe(vars, "");
        self.muster("up --yes").success()
    }

    #[track_caller]
    pub(super) fn root(&self, host: &str, script: &str) -> String {
        self.lab.hosts.host(host).console(&format!("set -e; {script}")).success().stdout.trim().to_owned()
    }

    /// Runs a script in the user's home on the head.
    #[track_caller]
    pub(super) fn user(&self, name: &str, script: &str) -> String {
        self.root(HEAD, &format!("cd /home/{name}; runuser -u {name} -- sh -ec {}", muster_types::shell::quote(script)))
    }

    /// Submits a job of the student, and returns its id when it has begun. The script gets the folder `~/ID` to work in.
    pub(super) fn start_job(&self, options: &str, script: &str) -> String {
        let script = format!("mkdir -p $SLURM_JOB_ID; cd $SLURM_JOB_ID; {script}");
        let script = muster_types::shell::quote(&script);
        let job = self.user("student", &format!("sbatch --parsable --mem=50 {options} --wrap {script}"));
        self.until(HEAD, &format!("ls -d /home/student/{job}"), &format!("/home/student/{job}"));
        job
    }

    pub(super) fn until_state(&self, job: &str, state: &str) {
        self.until(HEAD, &format!("squeue -h -t all -j {job} -o %T"), state);
    }

    /// Waits until a script prints these words.
    #[track_caller]
    pub(super) fn until(&self, host: &str, script: &str, expected: &str) {
        let deadline = Instant::now() + PATIENCE;
        wait_for(script, PATIENCE + RUN_TIME_MAX, || {
            let output = self.lab.hosts.host(host).console(script);
            let is_right = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ") == expected;
            assert!(is_right || Instant::now() < deadline, "expected `{expected}` from `{script}`: {output}");
            is_right.then_some(())
        });
    }
}
