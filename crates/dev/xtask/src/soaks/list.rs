//! Lists the soaks, each with its method, its sources and what it runs.

use super::sources::{CONTROLLER, DATA, EC2, EDITS, HOSTS, METAL, PROGRAM, RECIPES, SANDBOX, TASKS, VMS};
use super::{Soak, Tests, Work};

pub const SOAKS: &[Soak] = &[
    Soak {
        name: "long",
        what: "Runs the ordinary tests of all areas that take too long for CI, with the same build and the same counts.",
        sources: &[&["crates", "recipes", "web", "python"]],
        work: Work::Tests(Tests::marked_for("long").at_once(6)),
    },
    Soak {
        name: "kills",
        what: "Kills `up`, `scale`, `up --replace` and `down` of the real program on sandbox nodes (SIGKILL) at a \
               random recorded step, sometimes together with the power of all nodes, and runs them again. The final \
               state must be the same as without interruption: no duplicate machine, none left over, and an empty \
               plan.",
        sources: &[PROGRAM, SANDBOX, &["crates/muster/tests/kill.rs", "crates/adapters/store"]],
        work: Work::Tests(Tests::new("--workspace --test kill", &[])),
    },
    Soak {
        name: "engine",
        what: "Runs the engine in simulated time. Processes are killed at any call to the store, the provider and the \
               agents, are frozen until another process has taken over, or are interrupted; requests arrive after \
               their sender has died, responses are lost, machines are listed late, deletions falsely report success, \
               calls are throttled and rejected (`crashes`). The second test damages the cluster from outside between \
               random actions of a user (`damages`). After each run there must be no duplicate machine, none left \
               over, no lost node, and an empty plan. Another test crashes at every single call of a build, a change \
               and a removal. With simulated agents, 5,000 seeds roll out good and bad edits under crashes, lost \
               messages and nodes that are off (`rollouts`).",
        sources: &[&[
            "crates/services/compile",
            "crates/services/engine",
            "crates/core/plan",
            "crates/core/spec",
            "crates/core/cloudinit",
        ]],
        // Without optimisation, most of the time goes into parsing documents.
        work: Work::Tests(Tests::new(
            "-p muster-engine --test engine \
             --config=profile.dev.package.granit-parser.opt-level=2 \
             --config=profile.dev.package.muster-doc.opt-level=2 \
             --config=profile.dev.package.muster-cloudinit.opt-level=2 \
             --config=profile.dev.package.muster-engine.opt-level=1",
            &["sim::", "crash::"],
        )),
    },
    Soak {
        name: "edits",
        what: "Runs 200 random sequences of edits with new seeds, in eight parts, on sandbox nodes and SSH hosts, and 12 on \
               used hosts with nginx, PostgreSQL and cron (`random::`). The edited cluster is judged against a fresh \
               cluster from the same file. Also runs the sequences of all known failures, and sequences that set, change \
               and remove every setting (`sequences::`), and the scenarios `edit`, `remove` and `upgrade` of `muster \
               recipe test` on all recipes but `slurm`, `jupyterhub` and `apptainer` (`recipes::`). It passes if all \
               violations are [known failures](testing-edits.md#known-failures).",
        sources: &[PROGRAM, SANDBOX, HOSTS, CONTROLLER, EDITS, &["crates/app/authoring", "recipes"]],
        // Each part runs several sequences at once.
        work: Work::Tests(Tests::new("--workspace --test edits", &["random::", "recipes::", "sequences::"]).at_once(2)),
    },
    Soak {
        name: "step-kills",
        what: "Continues every kind of step from the state after each write of the agent, as after a kill.",
        sources: &[&["crates/services/agent", "crates/core/cloudinit"]],
        work: Work::Tests(Tests::new("-p muster-agent --lib", &["contract::kills::"])),
    },
    Soak {
        name: "applications",
        what: "Runs `muster recipe test` on `postgresql` and `compose`, with edits, removal and a restore, and follows the guides \
               to a web application and to Compose under requests. That web application, and the Slurm file of the README, are \
               installed on used hosts that reach a mirror only through the owner.",
        sources: &[PROGRAM, SANDBOX, HOSTS, RECIPES],
        work: Work::Tests(Tests::new(
            "--workspace --test ssh_hosts --test recipes",
            &["offline::", "catalogue::applications::"],
        )),
    },
    Soak {
        name: "software",
        what: "Runs tests that install much software: the example `intranet`, units, reloads, downloads and the software of a \
               recipe on used hosts; playbooks, collected journals, dnf and Muster's own package on sandbox nodes; and \
               an image that an ordinary user builds.",
        sources: &[PROGRAM, SANDBOX, HOSTS, RECIPES, &["examples", "crates/dev/dist", "crates/muster/tests/edits"]],
        work: Work::Tests(Tests::new(
            "--workspace --test edits --test ssh_hosts --test recipes --test debian --test local --test images",
            &[
                "intranet::",
                "steps::downloads::",
                "steps::reloads::",
                "steps::units::every_type",
                "steps::software::software_of_a_recipe",
                "playbooks::a_playbook_runs",
                "administration::journals",
                "dnf::",
                "the_package_runs",
                "unprivileged::debian",
                "unprivileged::limits",
            ],
        )),
    },
    Soak {
        name: "rollouts",
        what: "Gives bad edits to ten web servers under constant requests, kills `up` at each stage, and blocks the \
               agent's port. At most one node may fail a request, and all must end with their first snapshot. Gives ten \
               bad edits to five used hosts with nginx and PostgreSQL; some show only after two seconds. Only the first \
               host may fail, and all must answer afterwards. Other parts run `--limit` and rollbacks with failing hosts.",
        sources: &[PROGRAM, SANDBOX, HOSTS, EDITS],
        work: Work::Tests(
            Tests::new(
                "--workspace --test edits --test ssh_hosts",
                &["rollouts::", "steps::late_failures::", "steps::urgent_fixes::"],
            )
            .at_once(1),
        ),
    },
    Soak {
        name: "released-agents",
        what: "Lets versions 0.3 and 0.4 set up units, software, files and a user on a used host, in one test with a later \
               upgrade to 0.5. One `up` of today's program then upgrades the host, which must restart nothing. Edits, a \
               rollback and a removal follow.",
        sources: &[PROGRAM, HOSTS, &["crates/muster/tests/ssh_hosts"]],
        work: Work::Tests(
            Tests::new("--workspace --test ssh_hosts", &["steps::released::"])
                .with_released("4548ccf4")
                .with_further_releases(&["ad2c402", "0feac4ab"]),
        ),
    },
    Soak {
        name: "takeover",
        what: "Lets Ansible set up three used hosts with nginx, PostgreSQL, users and jobs of cron. A file with the same \
               content takes them over, and then removes a person, a site and a job. `drift --unmanaged` must find changes \
               by hand. A cluster of version 0.5 takes over what it declares when it is upgraded.",
        sources: &[PROGRAM, HOSTS, &["crates/muster/tests/ssh_hosts"]],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["takeover::"]).with_released("0feac4ab")),
    },
    Soak {
        name: "bootstrap",
        what: "Lets version 0.5 create clusters of used hosts and of sandbox nodes, and upgrades them with `up` and with a \
               controller: with an edit, with a service, with a host that was off, and with a new agent that fails.",
        sources: &[
            PROGRAM,
            SANDBOX,
            HOSTS,
            CONTROLLER,
            &["crates/muster/tests/ssh_hosts", "crates/muster/tests/local"],
        ],
        work: Work::Tests(
            Tests::new("--workspace --test ssh_hosts --test local", &["upgrade::"]).with_released("0feac4ab"),
        ),
    },
    Soak {
        name: "healing",
        what: "Kills compute nodes of a Slurm cluster one after the other under `muster serve` with its default \
               settings, and measures the time from the kill to `idle` in `sinfo`. Then a controller is disconnected \
               from all nodes of a cluster for more than a minute: it must replace nothing, and the cluster must be \
               healthy afterwards.",
        sources: &[
            PROGRAM,
            SANDBOX,
            CONTROLLER,
            &["crates/muster/tests/controller", "crates/core/gossip", "recipes/slurm"],
        ],
        work: Work::Tests(Tests::new("--workspace --test controller", &["healing"])),
    },
    Soak {
        name: "recipes",
        what: "Runs `muster recipe test` for the built-in recipes with a guide, and the commands of these guides: \
               scaling under load, power failures, replaced machines, a restart of the cluster, and a killed `up`. \
               Also builds an image with software from PyPI, an archive and another apt repository, and recovers \
               Swarm and Kubernetes from the loss of their majority. Backs up, loses and restores six recipes. Uses \
               notebooks in Chromium, and runs a job in a container. Creates each built-in recipe on Debian 13 (`debian_13`).",
        sources: &[PROGRAM, SANDBOX, RECIPES, &["web/test"]],
        work: Work::Tests(Tests::new(
            "--workspace --test recipes",
            &["catalogue::", "backup_scenario::", "tools::", "administration::gislab_"],
        )),
    },
    Soak {
        name: "site",
        what: "Operates `examples/site.yaml` from outside, over TLS: pushes an image, runs it from Galaxy, adds and \
               removes nodes, and receives alerts. Compares the open ports of all nodes with the plan, and runs the \
               queries of Grafana's dashboards. Tests the routes of the proxy, other applications behind it, ACME \
               with pebble, health checks of effects, and playbooks against Ansible over SSH. In virtual machines: \
               limits and usage of containers, and Galaxy on a volume that outlasts its database.",
        sources: &[PROGRAM, SANDBOX, RECIPES, &["examples/site.yaml", "docs/guides/site.md"]],
        work: Work::Tests(
            Tests::new("--workspace --test recipes", &["site::"]).with_packages(&["skopeo", "jq", "rsync"]).with_vms(),
        ),
    },
    Soak {
        name: "api",
        what: "schemathesis sends at least 14,000 generated requests to all routes, as an operator. The controller \
               and its cluster of sandbox nodes run in mount, network and process namespaces without a way out. No \
               response may be a server error, or differ from the OpenAPI document. Other parts run a generated client, \
               and the guide to Python and the tests of the package from its wheels.",
        sources: &[
            PROGRAM,
            SANDBOX,
            CONTROLLER,
            &["crates/muster/tests/controller", "crates/clients/client", "openapi"],
        ],
        work: Work::Tests(Tests::new("--workspace --test controller", &["python::"])),
    },
    Soak {
        name: "ca",
        what: "Gives certificates of named CAs to OpenSSL, pkilint, NSS, keytool, Chromium, `grid-proxy-init`, sshd \
               and OpenVPN: all must accept them, and those that check revocation lists must refuse revoked ones. \
               Imports CAs of easy-rsa. A controller renews the certificate of nginx twice while a client sends \
               requests, none of which may fail.",
        sources: &[PROGRAM, SANDBOX, CONTROLLER, &["crates/muster/tests/certificates", "recipes/openvpn"]],
        work: Work::Tests(Tests::new("--workspace --test certificates", &[]).with_packages(&[
            "libnss3-tools",
            "default-jre-headless",
            "globus-proxy-utils",
            "easy-rsa",
        ])),
    },
    Soak {
        name: "systems",
        what: "On [imitations](testing.md#imitations) of Ubuntu, Rocky Linux and a hardened host, follows the guides \
               to existing machines, Slurm and the baseline, with a password for sudo. On that of Ubuntu 24.04, restarts \
               each unit of four recipes while work runs. On virtual machines with the kernel's NFS, updates libc with \
               automatic restarts under a job.",
        sources: &[PROGRAM, HOSTS, VMS, RECIPES, &["crates/muster/tests/local"]],
        work: Work::Tests(
            Tests::new("--workspace --test ssh_hosts --test local", &["systems::", "library_update::"])
                .at_once(2)
                .with_vms(),
        ),
    },
    Soak {
        name: "failures",
        what: "On used hosts, the servers of `nfs`, `galera` and `slurm` lose their power, fill their disk, boot without it, \
               get a new address, and are reinstalled. Each time, the status must name the host and the cause, and the \
               commands that it prints must lead back, with all data. Also tests conditions, moved data, crashed \
               daemons, and hosts that are away.",
        sources: &[PROGRAM, HOSTS, RECIPES],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["failing_machines::"]).at_once(3)),
    },
    Soak {
        name: "data-backups",
        what: "Backs up data on used hosts with restic: to a disk, SFTP, MinIO and another node. Data goes missing, shrinks and \
               is replaced; dumps fail; targets vanish, fill up, are locked and damaged. Backups and restores are killed. A \
               lab with Slurm loses all hosts and its state, and has to return with its files and jobs. So does the example site.",
        sources: &[PROGRAM, HOSTS, RECIPES, &["crates/core/backup", "crates/services/backup-runner"]],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["data_backups::"]).at_once(3)),
    },
    Soak {
        name: "team",
        what: "Two people with laptops of their own follow the guide for a small team on used hosts: they share a controller, get one \
               mail for a dead host, one leaves, and the other recovers the controller after a reinstallation. Also kills moves in \
               both directions, and reboots, updates and removes the controller's host. Follows the eight guides of a lab.",
        sources: &[PROGRAM, HOSTS, RECIPES, &["docs/guides/small-team.md", "docs/guides/lab"]],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["team::", "--skip", "::year::"]).at_once(3)),
    },
    Soak {
        name: "year",
        what: "A lab with Slurm and a web page begins with version 0.4 on used hosts, upgrades, and gets a controller and \
               backups. Then come a good and a bad edit, a new host, a second administrator, a person who leaves, package \
               updates, a power cut, a full disk, a host that is away, and the loss of the head: once in this order, and \
               once in a random one. Jobs and requests run throughout. Each fault must be notified, and may cost only \
               the jobs that were unfinished then. Only the power cut may cost requests.",
        sources: &[PROGRAM, HOSTS, RECIPES, CONTROLLER],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["::year::"]).with_released("4548ccf4")),
    },
    Soak {
        name: "stock-linux",
        what: "Boots Debian 13 in QEMU, with only cgroup v2, swap and logind. In log-ins through `ssh`, an ordinary \
               user runs the README, nodes with limits from a terminal, a worker, a node with systemd, and a service, \
               logs out, and reboots the machine. Limits must hold, a process above its limit may end nothing else, \
               clusters must survive the log-out, and their nodes must be shut down in order and start again. As an \
               existing host with firewalld, it gets rules for its peers, and afterwards has only its own again. \
               Also runs the tutorial from the Debian package, whose profile AppArmor must load, and configures, \
               edits and restores a host on which Debian's policy of SELinux is enforced.",
        sources: &[
            &["crates/dev/dist", "docs/getting-started/first-cluster.md"],
            PROGRAM,
            SANDBOX,
            HOSTS,
            &["crates/services/worker", "crates/adapters/executor"],
        ],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["stock_linux"]).with_vms()),
    },
    Soak {
        name: "arm64",
        what: "An emulated arm64 machine, with BusyBox and Debian's kernel for pages of 16 KiB, joins a cluster of \
               x86-64 hosts. It runs a service and tasks with limits, and leaves again. Needs `rustup target add \
               aarch64-unknown-linux-gnu`.",
        sources: &[PROGRAM, HOSTS, TASKS],
        work: Work::Tests(
            Tests::new("--workspace --test ssh_hosts", &["arm64::"]).with_packages(&["cpio"]).with_arm64().with_vms(),
        ),
    },
    Soak {
        name: "vms",
        what: "Runs virtual machines of QEMU. With a small guest: the provider contract, snapshots, backups, and \
               kills of `up`, the supervisor and QEMU at each step of a creation. With Debian: the commands of the \
               guide (LVM, kernel NFS, snapshots), jobs of the Slurm example, and an imported image with cloud-init \
               and UEFI.",
        sources: &[PROGRAM, VMS, &["crates/muster/tests/local", "recipes/slurm", "docs/guides/qemu.md"]],
        work: Work::Tests(
            Tests::new(
                "--workspace --test local",
                &["qemu::", "--skip", "volumes::", "--skip", "::research_", "--skip", "library_update::"],
            )
            .with_vms(),
        ),
    },
    Soak {
        name: "slurm",
        what: "Runs the guide to Slurm, and Slurm with its settings for production. \
               On virtual machines: MPI in homes on NFS, and the \
               confinement of memory, processes and stand-ins for GPUs. On sandbox nodes: modules, LDAP, the loss of \
               the head with and without a backup controller, and elastic nodes that fail or hold data. On the test \
               server of EC2: elastic nodes. On existing hosts: ids, GPUs, updates, Snakemake and submitit. \
               Also adds and removes nodes and hosts while jobs run, and upgrades a cluster of the released program.",
        sources: &[
            PROGRAM,
            SANDBOX,
            VMS,
            CONTROLLER,
            EC2,
            &[
                "crates/muster/tests/slurm",
                "crates/muster/tests/slurm.rs",
                "crates/muster/tests/ssh_hosts",
                "crates/muster/tests/local",
                "recipes/slurm",
            ],
        ],
        work: Work::Tests(
            Tests::new(
                "--workspace --test slurm --test ec2 --test local --test ssh_hosts",
                &[
                    "::research_",
                    "every_command_of_the_slurm_guide",
                    "story::a_cluster",
                    "production::a_cluster",
                    "elastic::nodes_come",
                    "slurm::hosts_are_added",
                ],
            )
            .with_released("ad2c402")
            .with_vms(),
        ),
    },
    Soak {
        name: "slurm-upgrade",
        what: "Lets version 0.5 create Slurm clusters on hosts, with and without the edition, and upgrades each with one `up` \
               while jobs run, also with a host that was off. No job may end, no home change, and no command run again.",
        sources: &[PROGRAM, SANDBOX, HOSTS, &["crates/muster/tests/ssh_hosts", "recipes/slurm"]],
        work: Work::Tests(Tests::new("--workspace --test ssh_hosts", &["slurm::upgrade::"]).with_released("0feac4ab")),
    },
    Soak {
        name: "volumes",
        what: "Runs the guide to volumes in virtual machines. Grows a volume group that was made by hand to three \
               disks, and removes one of them while an NFS client writes; the server loses its power in each step of \
               the shrink. All files must keep their checksums, the client must see no error and lose no write, and \
               `e2fsck` must pass.",
        sources: &[PROGRAM, VMS, &["crates/muster/tests/local", "crates/core/volume", "docs/guides/volumes.md"]],
        work: Work::Tests(Tests::new("--workspace --test local", &["qemu::volumes::"]).at_once(2).with_vms()),
    },
    Soak {
        name: "baseline",
        what: "The recipe `baseline` undoes a firewall rule and a setting of sshd that lock the owner out, also if \
               `up` is killed. Slurm, Swarm and NFS keep working when it is added. Two virtual machines share their \
               time by NTP and PTP.",
        sources: &[PROGRAM, HOSTS, RECIPES],
        work: Work::Tests(
            Tests::new(
                "--workspace --test ssh_hosts --test recipes",
                &["baseline::", "administration::slurm", "administration::virtual"],
            )
            .with_vms(),
        ),
    },
    Soak {
        name: "metal",
        what: "Blank QEMU machines with BMCs (ipmi_sim, sushy-tools) become a Slurm cluster: a head with BIOS and a \
               disk, and a diskless node with UEFI and a clock in 2010. A job runs, and runs again after a power cut \
               without any `up`. A machine with Secure Boot is installed while `up` is killed at each stage; a new \
               cluster must refuse its disk, and a second disk with data must stay identical. A diskless machine with \
               a TPM boots by proxyDHCP, takes a new image, and goes back. A machine without BMC, TPM and UEFI is \
               discovered, woken by LAN, and enrolled again after a reset.\n\n\
               In `rack::`, a UEFI machine with two volumes of one serial number and an older system is installed, and its \
               state is restored from a backup. A diskless node uses a VLAN and the head as its gateway, and both networks \
               are edited. A node keeps its data with a new network card, and after a lost state. With Debian 13, the head \
               serves the time, and a takeover recovers a secret.\n\n\
               With the real boot service and scripted machines, `contract::` runs the contract suite, and `edits::` edits \
               the file at each stage of a boot. An order must end with a killed run.",
        sources: &[PROGRAM, METAL, &["recipes/slurm"]],
        work: Work::Tests(
            Tests::new("--workspace --test metal", &["soaks::", "rack::", "contract::", "edits::"]).with_vms(),
        ),
    },
    Soak {
        name: "installer",
        what: "Debian's installer runs to its end on a blank QEMU machine, with the example of a preseed file and a \
               mirror in the rack. The new system must become a ready node, and return from a reboot. A second disk with \
               data must stay identical. `ksvalidator` checks the example of a kickstart file. Takes up to two hours. \
               If the source of packages lacks the installer's components, `MUSTER_TEST_UDEBS` names a folder with them.",
        sources: &[PROGRAM, METAL, &["examples/metal"]],
        work: Work::Tests(
            Tests::new("--workspace --test metal", &["installers::"])
                .with_packages(&["debian-installer-12-netboot-amd64"])
                .with_vms(),
        ),
    },
    Soak {
        name: "containers",
        what: "Runs jobs of the Slurm example on Docker, from a Debian image without systemd, like the official one. \
               Runs the contract suite with Docker and Podman. \
               Kills `up` and `down` (SIGKILL) during each request that changes \
               something in Docker or Podman, and runs `up` or `down` again: no node may have two containers, and no \
               container, network or volume may be left.",
        sources: &[
            PROGRAM,
            &[
                "crates/muster/tests/docker",
                "crates/adapters/providers/docker",
                "crates/clients/containers",
                "recipes/slurm",
            ],
        ],
        work: Work::Tests(Tests::new(
            "--workspace --test docker",
            &["guide::slurm", "kills::", "contract::", "an_image_with_systemd"],
        )),
    },
    Soak {
        name: "ec2",
        what: "Runs the contract suite, and the engine with processes that die, against a model of EC2 in simulated \
               time. Requests and replies are lost, calls fail after their effect or are throttled, capacity comes \
               and goes, and new resources are unknown and unlisted. No node may have two machines, and nothing may \
               be left. Also runs the guide to Slurm on EC2, on machines with Debian, systemd and cloud-init, and \
               changes the tags of machines that the released program has created.",
        sources: &[PROGRAM, EC2, &["recipes/slurm", "docs/guides/ec2.md"]],
        work: Work::Tests(
            Tests::new("--workspace --test ec2", &["simulated::", "to_slurm", "released"]).with_released("9ac127e"),
        ),
    },
    Soak {
        name: "hosts",
        what: "Kills `up` and `down` of an existing host (SIGKILL) at each call of `ssh` and after each event, and \
               repeats them: the host must have one agent, and afterwards its old files. A controller moves the node \
               of an offline host to a spare, and reboots a host whose agent hangs. A QEMU machine with Debian \
               becomes a node, is rebooted, and is restored. Another one runs jobs of Slurm, and is removed \
               meanwhile. Hosts with ufw and firewalld get rules, and afterwards have only their own again.",
        sources: &[PROGRAM, HOSTS, CONTROLLER, &["recipes/slurm"]],
        work: Work::Tests(
            Tests::new(
                "--workspace --test ssh_hosts",
                &["catch_up::", "firewall::ports", "kills::", "spares::", "virtual_machine"],
            )
            .with_vms(),
        ),
    },
    Soak {
        name: "vpn",
        what: "Connects two sites behind NAT, one of them symmetric, with equal inner addresses and a path MTU of \
               1,400. Commands, a copy of 100 MB and the failover of a service must work across them, also after a \
               site has changed its address, and with one of two hubs off. An invited node is upgraded, follows the \
               name of its hub, and joins again. A virtual machine uses the WireGuard of its kernel. No interface, \
               route or rule may remain.",
        sources: &[PROGRAM, SANDBOX, HOSTS, &["crates/muster/tests/vpn", "crates/adapters/wireguard"]],
        work: Work::Tests(
            Tests::new("--workspace --test vpn", &["faults::", "local::", "sites::", "changes::"]).with_vms(),
        ),
    },
    Soak {
        name: "access",
        what: "Replaces the keys of a cluster of hosts, an invited machine and EC2 after a theft, with a kill at each \
               stage and one node off; a copy of the state must then fail by agent, SSH and VPN, while a service \
               keeps its process. Ends all access of a person, also over a restore. Lets tokens and profiles expire, \
               takes a cluster over, stops and starts a hub in a cloud, and removes a VPN while a voter is off.",
        sources: &[
            PROGRAM,
            HOSTS,
            &["crates/muster/tests/vpn", "crates/muster/tests/ec2", "crates/adapters/wireguard"],
        ],
        work: Work::Tests(
            Tests::new(
                "--workspace --test vpn --test ec2",
                &["access::", "scripts::", "--skip", "a_host_that_the_database"],
            )
            .at_once(2)
            .with_packages(&["jq"]),
        ),
    },
    Soak {
        name: "store",
        what: "Simulates power failures while the state is written: the writes and flushes of a process, recorded \
               with `strace`, are replayed to disk images on which the writes since the last flush are torn, \
               reordered or missing. Everything reported as written must be there.",
        sources: &[&["crates/adapters/store", "crates/clients/sql"]],
        work: Work::Tests(Tests::new("-p muster-store-sql", &["power"])),
    },
    Soak {
        name: "queue",
        what: "Runs the task queue in simulated time with random faults from a seed: messages between workers and \
               controller are lost and delayed, both are killed, the power fails, the system clock jumps, workers are \
               disconnected. No item of a task may run twice at the same time, limits must hold, and each accepted \
               task must end with one result.",
        sources: &[&["crates/core/queue"]],
        work: Work::Tests(Tests::new("--workspace --test queue", &[])),
    },
    Soak {
        name: "services",
        what: "Runs the agents' logic for services in simulated time with random faults from a seed: partitions, lost \
               and delayed messages, pauses, clocks that drift or stand still, lost disks, restarts and replacement \
               of voters, one-way links, full disks, slow stops and services that depend on each other. Then causes \
               real failures on the node of a service: power loss, freezing, disconnection, and kills of its agent, \
               its watchdog and itself. No two instances may run on running nodes, and exactly one afterwards. The \
               overlap is the time from the resumption of a frozen node to the last write of its old instance, which \
               writes every 5 ms; storage that checks `MUSTER_FENCE` must reject all of these writes. Also runs a \
               systemd unit, and a container of Docker behind HAProxy.\n\n\
               `postgresql::` follows the guide to PostgreSQL: Debian's unmodified unit on shared storage, with a floating \
               address. The released program creates the cluster. A client commits numbered rows through `upgrade`, drains, \
               rolling reboots, `stop` and `start`, kills of the server, the agent and the node, and full and one-way \
               partitions. No acknowledged row may be lost, no two nodes may have processes in the data folder at \
               once, and planned work may cause no crash recovery.",
        sources: &[
            PROGRAM,
            SANDBOX,
            &["crates/muster/tests/services", "crates/core/failover", "recipes/balancer", "docs/guides/postgresql.md"],
        ],
        work: Work::Tests(
            Tests::new("--workspace --test services", &["faults", "unit", "haproxy", "postgresql::"])
                .with_released("9ac127e"),
        ),
    },
    Soak {
        name: "data",
        what: "Copies files between two servers of MinIO and to nodes, and kills (SIGKILL) the client, the \
               controller, the process of background transfers, a node or a server meanwhile. Each transfer must \
               complete, or name what is missing and complete when it is repeated. No file may ever be incomplete \
               under its name, and no multipart upload may be left. Also copies 100,000 files, and runs the guide to \
               Data Avenue on its recipe, with Swift as the storage, the contract of storage systems with MinIO as a \
               second S3 server, and the model test with twenty times the seeds.",
        sources: &[PROGRAM, SANDBOX, CONTROLLER, DATA, &["crates/compat/dataavenue", "recipes/dataavenue"]],
        work: Work::Tests(Tests::new(
            "--workspace --test data",
            &["kills::", "many_files", "recipe::", "contract::", "answers::", "model::"],
        )),
    },
    Soak {
        name: "opendal",
        what: "Builds the program with the optional storage systems, and copies files to and from Azurite, \
               Microsoft's emulator of Azure Blob Storage, which it installs with npm.",
        sources: &[DATA],
        work: Work::Tests(
            Tests::new("--workspace --features=muster/azblob,muster/gcs --test data", &["azure::"]).alone(),
        ),
    },
    Soak {
        name: "agents",
        what: "Runs a hundred Serf-compatible agents on this machine next to busy loops, and stops 30 of them \
               (SIGSTOP), one at a time, for five seconds: none may be declared failed.",
        sources: &[&["crates/muster/tests/serf", "crates/core/gossip", "crates/adapters/gossip", "crates/compat/serf"]],
        work: Work::Tests(Tests::new("--workspace --test serf", &["soak::"]).alone()),
    },
    Soak {
        name: "tasks",
        what: "Runs an array of tasks on two real workers while workers, the controller, or both are killed (SIGKILL) \
               at random. Submits tasks one after the other while RabbitMQ, Redis, the worker and the front end are \
               killed. Each task holds a lock while it runs. All accepted tasks must succeed, and none may find its \
               lock taken. A cluster of the recipe `cqueue` runs containers.",
        sources: &[
            CONTROLLER,
            TASKS,
            &[
                "crates/muster/tests/controller",
                "crates/muster/tests/cqueue.rs",
                "crates/adapters/broker",
                "crates/compat/cqueue",
            ],
        ],
        work: Work::Tests(Tests::new(
            "--workspace --test controller --test cqueue",
            &["tasks::killed", "killed_servers", "a_cluster_of_the_recipe"],
        )),
    },
    Soak {
        name: "sweep",
        what: "Sweeps a script over 2,000 files with odd names, which are fetched from and stored in S3 and WebDAV. One of \
               two workers lacks a program, and some items exceed their memory. After one rerun, every result must be \
               right: once by commands, and once from Python. Also runs the guide to Snakemake, and reruns tasks that \
               version 0.5 has stored.",
        sources: &[CONTROLLER, TASKS, DATA, &["python", "docs/guides/snakemake.md"]],
        work: Work::Tests(Tests::new("--workspace --test data", &["sweep::"]).with_released("0feac4ab")),
    },
    Soak {
        name: "controllers",
        what: "Three controllers in separate namespaces share a state in PostgreSQL, a cluster on the test server of \
               EC2, and a stream of tasks. The active one is frozen, killed and cut off, and the database crashes, \
               five times each, also while a machine is being replaced. No node may have two machines, and nothing \
               may be left. Every accepted task must succeed, none may run twice at once, no schedule may fire twice, \
               and a controller that wakes up must accept nothing. Another controller must finish the `scale` of one \
               that is killed or cut off, and must not repeat its `exec`. A running task must outlast an outage of \
               the database that is longer than its lease allows without an answer. Replicas are promoted, with \
               and without lag: no machine may be removed, no number of a task may recur, and each outage must be \
               notified. A restore must ask while a controller runs its cluster.",
        sources: &[PROGRAM, CONTROLLER, TASKS, EC2, &["crates/muster/tests/controller"]],
        work: Work::Tests(Tests::new(
            "--workspace --test ec2 --test controller --test vpn",
            &["controllers::", "promotions::", "shared::a_task_continues_while", "a_host_that_the_database"],
        )),
    },
    Soak {
        name: "web",
        what: "Keeps the web interface open in Chromium for 4 minutes each: changing views, on the nodes, on the \
               events. A proxy multiplies the nodes of a real cluster to 500, and sends updates and events at 24 \
               times the normal rates of one update in 5 seconds and one event a second. A million tasks wait in the \
               queue. After a warm-up, the heap may not grow by more than a tenth, nor may the numbers of elements \
               and listeners. Other parts operate a cluster and a desktop in the browser.",
        sources: &[CONTROLLER, &["crates/muster/tests/controller", "web"]],
        work: Work::Tests(Tests::new(
            "--workspace --test controller",
            &["web::a_busy", "web::operators_manage", "web::only_operators"],
        )),
    },
    Soak {
        name: "openstack",
        what: "Installs OpenStack's own Keystone, Nova, Neutron, Glance, Cinder and Placement from PyPI, with \
               machines in network namespaces as the hypervisor. Builds, scales, stops, starts, replaces, removes and \
               sweeps clusters there, and runs the [guide](../guides/openstack.md). Other tests run the contract suite \
               and kill the engine in simulated time, while requests are lost, throttled, or take effect after a 504. \
               No node may have two servers, and no server, port, address, volume or security group may be left.",
        sources: &[
            PROGRAM,
            &[
                "crates/muster/tests/openstack",
                "crates/adapters/providers/openstack",
                "crates/clients/cloud",
                "crates/dev/cloud-sim",
                "docs/guides/openstack.md",
            ],
        ],
        work: Work::Tests(Tests::new("--workspace --test openstack", &[])),
    },
    Soak {
        name: "plugins",
        what: "Kills the engine and a simulated plug-in whose cloud has no client tokens and lists late: no node may \
               have two machines, and nothing may be left. With libvirt's daemon, runs the [guide](../guides/plugins.md) \
               on Debian, and the contract suite on a small guest without an agent. Runs the contract suite against a \
               local server for CloudSigma. A controller must replace a silent machine of a plug-in that cannot \
               reboot it.",
        sources: &[
            PROGRAM,
            CONTROLLER,
            &[
                "crates/muster/tests/plugins",
                "crates/adapters/providers/plugin",
                "crates/dev/cloud-sim",
                "plugins",
                "docs/guides/plugins.md",
            ],
        ],
        work: Work::Tests(Tests::new("--workspace --test plugins", &[]).with_vms()),
    },
    Soak {
        name: "install",
        what: "Makes a signed release with `cargo xtask dist`, and checks it as the installation page says. Installs \
               the program from its Debian package, from its wheel, and with `cargo install --git`. Each must build \
               the quickstart cluster outside the checkout, and start a node with Debian 12.",
        sources: &[
            PROGRAM,
            SANDBOX,
            &[
                "crates/muster/tests/images",
                "crates/dev/dist",
                "crates/dev/xtask-long/src/dist.rs",
                "python",
                "docs/getting-started/install.md",
            ],
        ],
        work: Work::Tests(
            Tests::new("--workspace --test images", &["installed::"]).at_once(1).with_packages(&["gnupg"]).alone(),
        ),
    },
    Soak {
        name: "gossip",
        what: "Simulates up to 2,000 members in one process with random faults from a seed: packets are lost, and \
               members pause, join, leave and are disconnected, for a day of simulated time. Also decodes damaged \
               packets. All times are simulated; [BENCH.md](../BENCH.md#gossip) has measured ones.",
        sources: &[&["crates/core/gossip"]],
        // Only this crate is optimised: a release build of all dependencies takes longer than the tests.
        work: Work::Tests(Tests::new(
            "--config profile.dev.package.muster-gossip.opt-level=3 -p muster-gossip --test simulation --test codec",
            &[],
        )),
    },
    Soak {
        name: "fuzz",
        what: "Fuzzes each of our parsers with libFuzzer, guided by code coverage: YAML trees, node sets, templates, \
               cloud-config, messages of Serf, scalars of Occopus, sizes, durations, DHCP, TFTP, and rules for lines. \
               The script that unpacks downloads gets generated tar and zip files, some of them damaged. None may panic, \
               violate a property that the tests check, take 5 seconds, or need 512 MiB. Each must pass a fixed \
               number of inputs.",
        sources: &[&[
            "crates/dev/fuzz",
            "crates/services/agent/src/apply/steps/kinds/software/unpack.sh",
            "crates/core/cloudinit",
            "crates/core/gossip",
            "crates/core/occopus",
            "crates/clients/netboot",
        ]],
        work: Work::Fuzz,
    },
    Soak {
        name: "upgrade",
        what: "Builds the programs of the releases, and creates a cluster with each of them: nodes \
               that know each other, and one with a service behind a published port and a task queue with its worker. \
               Today's program takes over from 0.3, 0.4 and 0.5, once at the same path and once at another one. \
               `upgrade --dry-run`, `status` and `plan` work first; one `up` must then upgrade all agents. An edit, \
               `scale`, `node reboot`, `stop`, `start`, another size and `down` follow. No machine may be replaced, no \
               task lost, and nothing left. Today's program opens the states and backups of all five releases, with \
               their operators and audit logs, and each release must refuse the converted state. \
               Further parts upgrade SSH hosts with a service, a CA, a VPN and state in PostgreSQL, and operate them \
               with the Python package of the earlier commit.",
        sources: &[
            PROGRAM,
            SANDBOX,
            TASKS,
            HOSTS,
            CONTROLLER,
            &[
                "crates/adapters/wireguard",
                "crates/muster/tests/vpn",
                "crates/dev/xtask-long/src/soak/upgrade",
                "crates/dev/xtask-long/src/soak/upgrade.rs",
            ],
        ],
        work: Work::Upgrade,
    },
    Soak {
        name: "released-guides",
        what: "Follows the guides of release 0.5 that need only sandbox nodes, with today's program. Their commands \
               and files must work unchanged, and print what the pages expect.",
        sources: &[
            PROGRAM,
            SANDBOX,
            CONTROLLER,
            TASKS,
            &["crates/muster/tests/compatibility", "crates/app", "crates/compat", "recipes"],
        ],
        work: Work::Tests(Tests::new("--workspace --test compatibility", &["guides::"])),
    },
];
