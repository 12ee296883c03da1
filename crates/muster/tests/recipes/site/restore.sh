#!/bin/bash
# Galaxy refuses to start without its database, and serves its datasets again when that is restored. A start takes up to half an
# hour in an emulator, so a sandbox node gets the unit of a machine with a volume.
echo '{ cluster: restore, groups: { galaxy: { recipe: galaxy/server, image: debian-12 } } }' > cluster.yaml
sed 's|groups|provider: qemu, volumes: { data: { node: galaxy-1, size: 1G, mount: /srv/galaxy } }, &|' cluster.yaml > volume.yaml
muster up
{
    echo '[Service]'
    muster file render volume.yaml --any-address 10.0.0.1,10.0.0.1 | grep -B 1 'would overwrite'
} | muster exec galaxy-1 -- sh -c 'mkdir /run/systemd/system/galaxy.service.d; cat >/run/systemd/system/galaxy.service.d/volume.conf'

api() { muster exec galaxy-1 --no-stdin -- curl -K /etc/galaxy/curl.conf "localhost:8080/api/$1" "${@:2}"; }
history=$(api histories --json '{}' | jq -r .id)
target='{"destination": {"type": "hdas"}, "elements": [{"src": "pasted", "paste_content": "the only copy", "ext": "txt"}]}'
dataset=$(api tools/fetch --json "{\"history_id\": \"$history\", \"targets\": [$target]}" | jq -r '.outputs[0].id')
eventually '"state": ?"ok"' api "datasets/$dataset"

on galaxy-1 'systemctl daemon-reload; systemctl stop galaxy; mv /var/lib/galaxy/galaxy.sqlite* /root; ! systemctl start galaxy'
eventually 'would overwrite' on galaxy-1 'journalctl --unit galaxy --lines 20'
on galaxy-1 'systemctl stop galaxy; mv /root/galaxy.sqlite* /var/lib/galaxy; systemctl reset-failed; systemctl start galaxy'
eventually version_major api version
muster up --yes
expect '^the only copy' api "datasets/$dataset/display"
muster down --yes
