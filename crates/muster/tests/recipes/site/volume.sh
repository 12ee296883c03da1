#!/bin/bash
# Galaxy keeps its datasets on a volume, and does not overwrite them after the loss of its database.
# shellcheck disable=SC2016 # The nodes expand these.
cat > cluster.yaml <<'END'
cluster: volume
provider: qemu
groups:
  galaxy: { recipe: galaxy/server, image: debian-12, size: 4G, health: { ports: [8080], timeout: 25m } }
volumes:
  data: { node: galaxy-1, size: 400M, mount: /srv/galaxy }
END
muster up

api() { muster exec galaxy-1 --no-stdin -- curl -K /etc/galaxy/curl.conf "localhost:8080/api/$1" "${@:2}"; }
history=$(api histories --json '{}' | jq -r .id)
target='{"destination": {"type": "hdas"}, "elements": [{"src": "pasted", "paste_content": "the only copy", "ext": "txt"}]}'
dataset=$(api tools/fetch --json "{\"history_id\": \"$history\", \"targets\": [$target]}" | jq -r '.outputs[0].id')
muster volume grow data 600M --yes
PATIENCE=900 eventually '"state": ?"ok"' api "datasets/$dataset"
expect '^the only copy' api "datasets/$dataset/display"
expect '^/srv/galaxy$' on galaxy-1 'stat --format %m $(grep -rl "the only copy" /srv/galaxy/shared/datasets)'
on galaxy-1 'systemctl stop galaxy'

# QEMU deletes all disks with their machine, so this empties the folder that a new root disk would lack.
on galaxy-1 'find /var/lib/galaxy -name "galaxy.sqlite*" -delete; ! systemctl start galaxy'
eventually 'would overwrite' on galaxy-1 'journalctl --unit galaxy --lines 20'
on galaxy-1 'grep -rq "the only copy" /srv/galaxy/shared/datasets'
muster down --yes
