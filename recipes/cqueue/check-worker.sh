#!/bin/sh
# Says if the tasks get another account.
[ "$MUSTER_REASON" = change ] || exit 0

unit=files/etc/systemd/system/cqueue-worker.service
account() { sed -n 's/^ExecStart=.* --user \([^ ]*\).*/\1/p' "$1/$unit" | grep . || echo root; }
[ -e "$MUSTER_OLD/$unit" ] || exit 0

old=$(account "$MUSTER_OLD") new=$(account "$MUSTER_NEW")
if [ "$old" = "$new" ]; then
  exit 0
elif [ "$new" = root ]; then
  echo "opens_access: whoever submits a task can run programs as root"
else
  echo "interrupts_work: tasks outside of containers run as $new instead of $old; \`task_user\` chooses their account"
fi
