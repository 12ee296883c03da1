name: apptainer
description: Apptainer, with which users run containers without root, as in jobs of Slurm.

systems:
  debian-12:
    values:
      # Those of the system that have Apptainer.
      packages: []
      # Whether AppArmor denies user namespaces to programs without a profile.
      needs_profile: false
  debian-13:
  ubuntu-22.04: { tested: false }
  ubuntu: { tested: false, values: { needs_profile: true } }
  rocky: { tested: false, values: { packages: [epel-release, apptainer] } }
  fedora: { tested: false, values: { packages: [apptainer] } }

vars:
  package:
    type: text
    default: ""
    pattern: "([a-z0-9][a-z0-9.+_-]*)?"
    help: the name of its package in a repository that the nodes have; by default that of the system, if it has one
  package_file:
    type: mapping
    default: ~
    help: "a package to download, as in `{url: https://example.org/apptainer.deb, sha256: …}`"
    keys:
      url: { type: text, pattern: "https?://.+", help: its address }
      sha256: { type: text, pattern: "[0-9a-f]{64}", help: its hash }
  folder:
    type: text
    default: ""
    pattern: "(/[A-Za-z0-9_][A-Za-z0-9._-]*)*"
    help: a folder on the nodes that has bin/apptainer, such as an environment of conda

let:
  sources: "{{ [vars.package, vars.package_file, vars.folder] | select | list | length }}"
  profiles: "{{ ['once'] if system.needs_profile else [] }}"

packages: "{{ [vars.package] if vars.package else [vars.package_file] if vars.package_file else [] if vars.folder else system.packages }}"
files:
  /usr/local/sbin/apptainer-check: { source: apptainer-check.sh, mode: "0755" }
check: { source: check.sh }
on_remove: rm -f /run/muster/warnings/apptainer

features:
  folder:
    when: folder
    files:
      /usr/local/bin/apptainer: { template: wrapper.sh, mode: "0755" }
      /usr/local/bin/singularity: { template: wrapper.sh, mode: "0755" }
      /etc/apparmor.d/muster-apptainer: { each: "{{ let.profiles }}", template: apparmor.j2 }
    reload:
      - name: apptainer-profile
        files: [/etc/apparmor.d/muster-apptainer]
        command: "! aa-enabled --quiet 2>/dev/null || apparmor_parser --replace /etc/apparmor.d/muster-apptainer"
        on_remove: skip
    on_remove: |
      if grep -qs '^muster-apptainer ' /sys/kernel/security/apparmor/profiles; then
        printf muster-apptainer > /sys/kernel/security/apparmor/.remove
      fi

health:
  command: |
    {% if let.sources > 1 %}
    {{ fail("Apptainer can have only one source; set `package`, `package_file` or `folder`") }}
    {% elif let.sources == 0 and not system.packages and provider != "ssh" %}
    {{ fail("this system has no package of Apptainer; set `apptainer/package_file`, `apptainer/folder`, or `apptainer/package` with a repository") }}
    {% elif vars.folder in ["/usr", "/usr/local"] %}
    {{ fail("Apptainer in " ~ vars.folder ~ " works without this recipe; remove the recipe from the group") }}
    {% endif %}
    apptainer-check

test:
  cluster:
    vars: { users: [{ name: student, uid: 2001 }], folder: /opt/apptainer }
    groups:
      head: { recipe: slurm/head, image: debian-12 }
      compute:
        recipe: [slurm/compute, apptainer]
        image: debian-12
        packages: [busybox-static]
        # Sandbox nodes have the device of this machine, which lacks its usual mode if udev does not run. This one is the node's own.
        cloud_init: { bootcmd: ["[ -e /dev/own-fuse ] || { mknod -m 666 /dev/own-fuse c 10 229 && mount --bind /dev/own-fuse /dev/fuse; }"] }
        mounts: { /opt/apptainer: ./recipes/apptainer-programs, /opt/other: ./recipes/apptainer-programs }
  verify:
    on: head-1
    timeout: 3m
    command: |
      cd /home/student
      runuser -u student -- srun --mem=200 sh -ec '
        rm -rf root result; mkdir -p root/bin; echo inside > root/mark
        cp /bin/busybox root/bin; ln -s busybox root/bin/sh
        apptainer --silent build --force image.sif root
        singularity exec image.sif sh -c "echo \$(cat /mark) \$(id -u) \$SLURMD_NODENAME > result"'
      grep -x 'inside 2001 compute-1' result
  edits:
    - vars: { folder: /opt/other }
      verify: { on: compute-1, command: apptainer buildcfg | grep -x LIBEXECDIR=/opt/other/libexec }
      undone: { on: compute-1, command: apptainer buildcfg | grep -x LIBEXECDIR=/opt/apptainer/libexec }
  removed: { on: compute-1, command: "! command -v apptainer && ! command -v singularity && test -x /opt/apptainer/bin/apptainer" }
