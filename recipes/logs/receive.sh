#!/bin/sh
# Stores what one client sends. It prints the position of the last entry that it has, and ends after a fixed amount, so that old
# files are deleted before more is written; the client then connects again.
set -eu
name=$SOCAT_OPENSSL_X509_COMMONNAME
chunk_mb=8
clients=$PWD/clients
grep -qxF -- "$name" "$clients" || exit 1
cd /var/log/muster-logs
mkdir -p "$name"
# An earlier connection of a node that has crashed ends by its keepalive.
exec 8<"$name"
flock -w 90 8

files() { # NODE; the oldest first
    find "$1" -type f -printf '%T@ %p\n' | sort -n | cut -d ' ' -f 2-
}

# The newest file of a client has its position.
oldest_of() { # NODE
    if grep -qxF -- "$1" "$clients"; then files "$1" | sed '$d'; else files "$1"; fi | head -n 1
}

prune() {
    while [ "$(du -sm . | cut -f 1)" -gt $((SIZE_MB - 2 * chunk_mb)) ]; do
        oldest=$(du -sk -- * | sort -rn | while read -r _ node; do oldest_of "$node" | grep . && break; done) || true
        [ -n "$oldest" ] || return 0
        rm -f "$oldest"
        rmdir --ignore-fail-on-non-empty "${oldest%/*}"
    done
}

(flock 9; prune) 9<.
newest=$(files "$name" | tail -n 1)
journalctl --quiet --directory="$name" --lines=1 --output=export --output-fields=PRIORITY 2>/dev/null |
    sed -n 's/^__CURSOR=.*;\(b=[^;]*;m=[^;]*;t=[^;]*\).*/\1/p' | grep . || echo
case $newest in */received-*[0-9].journal) [ "$(du -m "$newest" | cut -f 1)" -lt $((2 * chunk_mb)) ] || newest= ;; *) newest= ;; esac
case $newest in '' | *@*) newest=$name/received-$(date +%s%N).journal ;; esac
stdbuf --output=0 head --bytes=${chunk_mb}M |
    SYSTEMD_LOG_LEVEL=crit /usr/lib/systemd/systemd-journal-remote --split-mode=none --output="$PWD/$newest" -
