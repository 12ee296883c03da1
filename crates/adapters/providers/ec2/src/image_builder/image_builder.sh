# Installs the packages in the arguments, and removes what belongs to this one machine. Follows the functions for the agent.
set -eu
if command -v cloud-init >/dev/null; then cloud-init status --wait >/dev/null || true; fi
if [ $# -gt 0 ] && ! command -v apt-get >/dev/null; then
    dnf --assumeyes --setopt=exit_on_lock=False --setopt=install_weak_deps=False install "$@"
    dnf clean packages
elif [ $# -gt 0 ]; then
    export DEBIAN_FRONTEND=noninteractive
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
    # The timeout does not cover the lock of the package lists.
    tries=0
    until said=$(LC_ALL=C apt-get -q update 2>&1); do
        tries=$((tries + 1))
        case $said in *'Could not get lock'*) [ $tries -gt 150 ] || { sleep 2; continue; } ;; esac
        echo "$said" >&2; exit 100
    done
    apt-get -q -o DPkg::Lock::Timeout=300 install -y --no-install-recommends -- "$@"
    apt-get clean
    rm /usr/sbin/policy-rc.d
fi
ensure_init; stop_agent
rm -rf "$data" /var/lib/muster-ssh/.ssh /etc/ssh/ssh_host_* /var/lib/cloud/scripts/per-boot/muster-expiry
if command -v cloud-init >/dev/null; then cloud-init clean --logs; fi
others=$(grep -v '# muster-own-name$' /etc/hosts) && printf '%s\n' "$others" >/etc/hosts
if [ -w /etc/machine-id ]; then : >/etc/machine-id; fi
