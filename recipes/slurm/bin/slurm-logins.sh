#!/bin/sh
# slurm-logins apply|remove: adds the rules of `restrict_logins` to the PAM settings of sshd, or removes them.
# slurm-logins restricts:    succeeds if they apply to $PAM_USER. If this program is missing, they apply to nobody.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
node='' roles='' restrict_logins=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
pam=/etc/pam.d/sshd
mark='# slurm-logins'

# rewrite yes|no
rewrite() {
  [ -e $pam ] || return 0
  awk -v on="$1" -v mark="$mark" -v node="$node" -v ask='pam_exec.so quiet quiet_log /usr/local/sbin/slurm-logins restricts' '
    index($0, mark) { next }
    on == "yes" && !account && /^(account|@include common-account)/ {
      account = 1
      print "account [success=ignore default=1] " ask " " mark
      print "account required pam_slurm_adopt.so nodename=" node " " mark
    }
    # pam_systemd would move the session out of the cgroup of its job.
    on == "yes" && !session && /^(session[ \t]+include|@include common-session)/ {
      session = 1
      print "session [success=done default=ignore] " ask " " mark
    }
    { print }' $pam > $pam.slurm
  chmod 644 $pam.slurm
  if cmp -s $pam.slurm $pam; then rm $pam.slurm; else mv $pam.slurm $pam; fi
}

case ${1:-} in
# Users submit their first job on the head or a login node.
apply) case $roles in *" head "* | *" login "*) rewrite no ;; *" compute "*) rewrite "$restrict_logins" ;; *) rewrite no ;; esac ;;
remove) rewrite no ;;
restricts) if is_administrator "${PAM_USER:?}"; then exit 1; fi ;;
*) echo "usage: slurm-logins apply|remove" >&2; exit 2 ;;
esac
