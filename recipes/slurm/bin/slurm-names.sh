#!/bin/sh
# slurm-names watch:  keeps a line in /etc/hosts for each node of Slurm whose name this machine cannot resolve otherwise.
# slurm-names remove: removes these lines.
set -u
mark='# slurm-names'
seen=/run/slurm-names.seen

# write LINES: in place, since /etc/hosts may be a mount.
write() {
  [ "$(grep -F "$mark" /etc/hosts)" != "$1" ] || return 0
  others=$(sed "/$mark\$/d" /etc/hosts) || return
  printf '%s\n' "$others" ${1:+"$1"} > $seen.hosts || return
  dd if=$seen.hosts of=/etc/hosts conv=notrunc,fsync status=none && truncate --reference=$seen.hosts /etc/hosts
}

watch() {
  rm -f $seen
  while :; do
    conf=/run/slurm/conf/slurm.conf
    [ -e $conf ] || conf=/etc/slurm/slurm.conf
    if [ -e $conf ] && ! cmp -s $conf $seen && cp $conf $seen; then
      write "$(sed -n 's/^NodeName=\([^ []*\) NodeAddr=\([^ ]*\).*/\1 \2/p' $seen | while read -r name address; do
        if grep -qF " $name $mark" /etc/hosts || ! timeout 2 getent hosts "$name" > /dev/null; then echo "$address $name $mark"; fi
      done)" || rm $seen
    fi
    sleep 1
  done
}

case ${1:-} in
watch) watch ;;
# The lines stay during a restart of the unit or the machine.
remove) if ! grep -qsx resolves_names=yes /etc/slurm/settings || ! systemctl list-jobs | grep -qE 'slurm-upkeep.* restart|shutdown.target'; then write ''; fi ;;
*) echo "usage: slurm-names watch|remove" >&2; exit 2 ;;
esac
