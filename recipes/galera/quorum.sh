#!/bin/bash
# galera-quorum NODE: prints a remedy and a cause if this node waits for a majority, which `muster up` cannot give it.
# With `--found` in place of the name, the node becomes a cluster by itself, and all others get its data.
# With `--warn` after the name, it keeps both in the node's status during a start, since a run checks no node that is starting.
state=/var/lib/mysql/grastate.dat
warning=/run/muster/warnings/galera
cause="it waits for the other members of its Galera cluster"
remedy="start the other nodes; only if they are lost for good, and this one has the newest data: \`muster exec $1 -- $0 --found\`, then \`muster up\`"

is_cut_off() { mariadb -Nse 'SHOW STATUS LIKE "wsrep_cluster_status"' 2>/dev/null | grep -qi non-primary; }

listening_members() {
  sed -n 's,^wsrep_cluster_address = gcomm://,,p' /etc/mysql/mariadb.conf.d/71-members.cnf | tr , '\n' |
    xargs -P 0 -I '{}' timeout 1 bash -c ': < /dev/tcp/{}/3306 && echo {}' 2>/dev/null
}

waits_at_its_start() {
  [ "$(systemctl is-active mariadb)" = activating ] && grep -qs '^uuid:.*[1-9a-f]' $state &&
    grep -q '^safe_to_bootstrap: *0' $state && [ -z "$(listening_members)" ]
}

if [ "${2-}" = --warn ]; then
  trap 'rm -f $warning' EXIT
  mkdir -p "${warning%/*}"
  while [ "$(systemctl is-active mariadb)" = activating ]; do
    sleep 2
    if ((SECONDS > 20)) && waits_at_its_start; then printf '%s\n' "$cause" "$remedy" > $warning; else rm -f $warning; fi
  done
elif [ "$1" != --found ]; then
  is_cut_off || waits_at_its_start || exit 0
  printf '%s\n' "remedy: $remedy" "$cause"
elif is_cut_off; then
  mariadb -e "SET GLOBAL wsrep_provider_options = 'pc.bootstrap=YES'"
elif waits_at_its_start; then
  # A server that waits for its peers ignores other signals, and has not opened its data yet.
  systemctl stop --no-block mariadb
  systemctl kill --signal=KILL mariadb
  systemctl stop mariadb
  rm -f /var/lib/mysql/gvwstate.dat
  sed -i 's/^safe_to_bootstrap:.*/safe_to_bootstrap: 1/' $state && systemctl start mariadb
else
  echo "this node does not wait for a majority, so nothing was changed" >&2
  exit 1
fi
