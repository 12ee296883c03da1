#!/bin/sh
# Prints what decide.j2 has to know of a machine, as lines of a key and a value.
grep -qw nfs4 /proc/filesystems || modprobe --dry-run --quiet nfsv4 2> /dev/null || echo "lacks_nfs yes"
if grep -qF ' /run/nfs-share/sftp ' /proc/self/mounts; then echo "shares_by_sftp yes"; fi
echo "has_answered yes"
