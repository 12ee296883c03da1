//! The work that never stops: Ada submits jobs, and her browser asks the compute nodes for a page.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Instant;

use muster_testkit::{Running, wait_for};

use crate::lab::PATIENCE;
use crate::team::controller::site::Person;

/// Each job writes a file with its name into her home. `accepted` lists the jobs that Slurm has taken.
const JOBS: &str = r#"
while sleep 4; do
  name=job-$(date +%s%N)
  job="sleep 2; mkdir -p results; echo $name >results/$name; sync results/$name results"
  if timeout 30 ssh -F "$MUSTER_SSH_CONFIG" -o BatchMode=yes -o ConnectTimeout=3 n1 "sbatch -J $name --mem=50 -o /dev/null --wrap '$job'"; then
    echo $name >>accepted
  fi
done >/dev/null 2>&1"#;
/// Like a balancer, it tries the second server if the first one fails.
const REQUESTS: &str = r#"
page() { curl --fail --silent --noproxy '*' --max-time 5 "http://$1:8080"; }
while sleep 0.5; do
  if page FIRST || page SECOND; then echo answered; else date '+failed at %T'; fi >>requests
done"#;

pub(super) struct Users {
    _loops: [Running; 2],
    pub(super) ada: Person,
    /// Jobs whose results were seen. No later fault may take them.
    finished: BTreeSet<String>,
    /// Jobs that a fault may have destroyed.
    excused: BTreeSet<String>,
    checked_requests: usize,
}

impl Users {
    pub(super) fn start(ada: Person, servers: [Ipv4Addr; 2]) -> Self {
        for log in ["accepted", "requests"] {
            ada.laptop.write(log, "");
        }
        let requests = REQUESTS.replace("FIRST", &servers[0].to_string()).replace("SECOND", &servers[1].to_string());
        let loops = [ada.starts(JOBS), ada.starts(&requests)];
        Self { _loops: loops, ada, finished: BTreeSet::new(), excused: BTreeSet::new(), checked_requests: 0 }
    }

    fn log(&self, name: &str) -> Vec<String> {
        fs_err::read_to_string(self.ada.laptop.work().join(name)).unwrap().lines().map(str::to_owned).collect()
    }

    /// Waits until Slurm has taken a further job, and all jobs so far have their results and their entries in the accounting.
    pub(super) fn assert_jobs_finish(&mut self) {
        let earlier = self.log("accepted").len();
        let accepted = wait_for("a new job", PATIENCE, || Some(self.log("accepted")).filter(|now| now.len() > earlier));
        self.finished.extend(accepted.into_iter().filter(|name| !self.excused.contains(name)));

        let deadline = Instant::now() + PATIENCE;
        wait_for("the jobs", 2 * PATIENCE, || {
            let ask = |script| self.ada.ssh("n1", script).stdout.lines().map(str::to_owned).collect::<BTreeSet<_>>();
            let results = ask("cat results/*");
            let completed = ask("sacct -nPX -S now-1day -E now -s COMPLETED -o jobname");
            let queued = ask("squeue -h -o %j");
            let lacks = |found: &BTreeSet<String>| self.finished.difference(found).cloned().collect::<Vec<_>>();
            let faults = [lacks(&results), lacks(&completed), self.excused.intersection(&queued).cloned().collect()];
            let is_right = faults.iter().all(Vec::is_empty);
            assert!(
                is_right || Instant::now() < deadline,
                "jobs without a result, not completed, and stuck: {faults:?}\n{}",
                self.ada.ssh(
                    "n1",
                    "sinfo -NR; squeue; sacct -X -S now-1day -o jobid,jobname%25,state,nodelist | tail -n 40"
                )
            );
            is_right.then_some(())
        });
    }

    /// After a fault that ends jobs: those since the last check may be lost, but must not stay in the queue.
    pub(super) fn excuse_unfinished_jobs(&mut self) {
        let accepted = self.log("accepted");
        self.excused.extend(accepted.into_iter().filter(|name| !self.finished.contains(name)));
    }

    pub(super) fn assert_requests_were_answered(&mut self) {
        let has_more = |log: &Vec<String>| log.len() > self.checked_requests;
        let log = wait_for("a further request", PATIENCE, || Some(self.log("requests")).filter(has_more));
        let failed: Vec<_> = log[self.checked_requests..].iter().filter(|line| *line != "answered").collect();
        assert!(failed.is_empty(), "{failed:?}");
        self.checked_requests = log.len();
    }

    /// After all servers were off.
    pub(super) fn excuse_requests(&mut self) {
        let earlier = self.log("requests").len();
        let works = |log: &Vec<String>| log.len() > earlier && log.last().is_some_and(|line| line == "answered");
        self.checked_requests = wait_for("an answer", PATIENCE, || Some(self.log("requests")).filter(works)).len();
    }
}
