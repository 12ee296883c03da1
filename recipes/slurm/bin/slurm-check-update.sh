#!/bin/sh
# slurm-check-update: fails if an update of the packages would bring a release of Slurm that cannot work in this cluster.
set -eu
roles='' node='' client_package=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/host.sh
export LC_ALL=C

fail() {
  echo "the update brings Slurm $next, $1; hold its packages back, or see \"Upgrade Slurm\" in the manual" >&2
  exit 1
}

[ "$roles" != " storage " ] || exit 0
installed=$(package_version "$client_package")
next=$(package_update "$client_package")
next=${next%%[!0-9.]*}
[ -n "$next" ] && [ "$(release_number "$next")" != "$(release_number "$installed")" ] || exit 0

case $roles in
*" head "*)
  understands "$next" "$installed" || fail "which cannot read the jobs and the accounting of $installed"
  shown=$(scontrol --oneliner show nodes)
  for version in $(echo "$shown" | sed -n "/^NodeName=$node /d; s/.* Version=\([0-9.]*\).*/\1/p" | sort -u); do
    understands "$next" "$version" || fail "which does not work with nodes that have $version"
  done
  ;;
*)
  shown=$(scontrol show config)
  version=$(echo "$shown" | setting SLURM_VERSION)
  understands "$version" "$next" || fail "which is newer than the head's $version"
  ;;
esac
