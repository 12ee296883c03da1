#!/bin/sh
# Slurm's MailProg, which gets `-s SUBJECT RECIPIENT`. It only queues the mail for mail/send.py.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
mail=''
# shellcheck source=/dev/null
. /etc/slurm/settings
spool=/var/lib/slurm/mail

if [ "$mail" != yes ]; then
  # Slurm's own default, for a head that can send mail already.
  if command -v mail > /dev/null; then
    # Users choose the recipient, and `mail` also takes options, files and commands there.
    case $3 in [!A-Za-z0-9_]* | *[!A-Za-z0-9_.+=%@,-]* | *,[!A-Za-z0-9_]*) echo "the recipient is no address" && exit 1 ;; esac
    exec mail "$@"
  fi
  touch $spool/dropped
  echo "the cluster file has no \`mail\`"
  exit 1
fi

new=$(mktemp $spool/new.XXXXXXXX)
printf '%s\0' "$2" "$3" "${SLURM_JOB_ID:-}" "${SLURM_JOB_USER:-}" "${SLURM_JOB_MAIL_TYPE:-}" > "$new"
sync "$new"
mv "$new" "$spool/$(date +%s%N)-$$.mail"
