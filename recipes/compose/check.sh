#!/bin/sh
# Names the volumes of the projects that leave. A project whose folder gets another name would start with empty ones.
[ "$MUSTER_REASON" = change ] && [ -e "$MUSTER_OLD/vars/projects" ] || exit 0

names() { tr -d '[]" \n' < "$1/vars/projects" | tr , '\n' | sed 's|.*/||'; }

for name in $(names "$MUSTER_OLD"); do
  if names "$MUSTER_NEW" | grep -qxF "$name"; then continue; fi
  volumes=$(cd /var/lib/docker/volumes && find . -maxdepth 1 -name "${name}_*" -printf '%P\n' | sort | xargs)
  [ -z "$volumes" ] || echo "interrupts_work: the project $name stops; its volumes are kept, and no other project gets them: $volumes"
done
