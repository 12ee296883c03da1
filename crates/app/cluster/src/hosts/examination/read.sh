# Prints lines of `has`, a key and a value: versions and modes, but no content of files, and no names of people.
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
has() { echo "has $1 ${2-yes}"; }

has kernel "$(uname -r)"
has processor "$(uname -m)"
has time "$(date +%s)"
has sudo "$(sudo --version 2>&1 | head -n 1 | grep -i '^sudo')"
has sshd "$(ssh -V 2>&1 | grep -o '^OpenSSH_[0-9.]*')"
if ${has_systemd:?}; then has systemd "$(systemctl --version | awk '{ print $2; exit }')"; fi
if sshd_socket >/dev/null; then has socket; fi
if [ -r /etc/ssh/sshd_config ] && ! grep -qi '^ *Include.*sshd_config\.d' /etc/ssh/sshd_config; then has no_drop_ins; fi
if grep -qsw memory /sys/fs/cgroup/cgroup.controllers; then has cgroup2; fi
if command -v needrestart >/dev/null; then has needrestart; fi
if [ -e /var/lib/muster-host ] || [ -e /var/lib/muster ]; then has cluster; fi
allows_programs /usr/local/lib/muster || has noexec_agent
if ! allows_programs /var/lib/slurm/slurmd || ! allows_programs /var/spool/slurm/d; then has noexec_jobs; fi
