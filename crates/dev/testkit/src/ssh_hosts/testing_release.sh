#!/bin/sh
# testing_release.sh FOLDER PACKAGES: builds Debian's testing release, at most once a week, and prints its root folder.
set -eu
mkdir -p "$1"
exec 9<"$1"
flock 9
root=$1/$(echo "$2 $(date +%G-%V)" | sha256sum | cut -c -12)
if [ ! -d "$root" ]; then
    rm -rf "${1:?}"/*
    # shellcheck disable=SC2016 # apt expands it.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' | grep -v security | head -n 1)
    # This machine's settings for that mirror apply.
    apt-config dump Acquire::Check-Valid-Until Acquire::http >"$1/apt.conf"
    unshare --mount mmdebstrap --variant=minbase --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' \
        --aptopt="$1/apt.conf" --aptopt='APT::Sandbox::User root' \
        --setup-hook="cd '$root.new' && mkdir -p usr/bin usr/sbin usr/lib usr/lib64 && ln -s usr/*bin usr/lib* ." \
        --include="systemd-sysv,dbus,libpam-systemd,login,openssh-server,sudo,iproute2,procps,netbase,$2" \
        forky "$root.new" "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror forky main" >&2
    rm "$root.new"/etc/ssh/ssh_host_*
    : >"$root.new/etc/resolv.conf"
    mv "$root.new" "$root"
fi
echo "$root"
