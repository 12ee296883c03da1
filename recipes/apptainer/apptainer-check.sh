#!/bin/sh
# apptainer-check: runs a container as an account without privileges, and names the likely cause if that fails.
set -eu
PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
setting() { cat "/proc/sys/$1" 2>/dev/null || true; }
as_nobody() { setpriv --reuid=65534 --regid=65534 --clear-groups env -i PATH="$PATH" "$@"; }

mkdir -p /run/muster/warnings
if ! as_nobody test -w /dev/fuse; then
  echo "users cannot open /dev/fuse, so Apptainer can run folders, but no image files"
  echo "load the module fuse, and give the device its usual mode 0666"
fi > /run/muster/warnings/apptainer

# The container has only mount points, and borrows the programs of this node.
root=$(mktemp -d)
trap 'rm -rf --one-file-system "$root"' EXIT
cd "$root"
mkdir -p dev etc proc sys tmp usr var/tmp
for folder in bin lib lib64; do ln -s "usr/$folder" "$folder"; done
chmod -R a+rX .

cd /
said=$(as_nobody apptainer --silent exec --contain --no-home --no-mount bind-paths --bind /usr:/usr:ro "$root" /usr/bin/true 2>&1) && exit

if [ "$(setting user/max_user_namespaces)" = 0 ]; then
  remedy="raise the kernel's setting user.max_user_namespaces"
elif [ "$(setting kernel/unprivileged_userns_clone)" = 0 ]; then
  remedy="set the kernel's kernel.unprivileged_userns_clone to 1"
elif [ "$(setting kernel/apparmor_restrict_unprivileged_userns)" = 1 ]; then
  remedy="if AppArmor denies it a user namespace, use a package for Ubuntu, or a folder whose path has no link"
else
  remedy="Apptainer must be installed where everybody can read it"
fi
echo "users cannot run containers ($(echo "$said" | tail -n 1)); $remedy"
exit 1
