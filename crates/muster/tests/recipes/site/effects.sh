#!/bin/bash
# Faults that leave all units active: rules that are not loaded, journals that do not arrive, and a copy that has ended.
# shellcheck disable=SC2016 # The nodes expand these.
describe() { # RETENTION EXPRESSION
    cat > cluster.yaml <<END
cluster: effects
vars: { retention: $1, logs_size_mb: 256 }
groups:
  store: { recipe: [logs/server, gluster/server], image: debian-12, cloud_init: { packages: [acl] } }
  monitor:
    recipe: [monitoring/server, logs/client]
    image: debian-12
    health: { timeout: 30s }
    files: { /etc/prometheus/rules/own.yml: "groups: [{ name: own, rules: [{ alert: Own, expr: $2 }] }]" }
END
}
describe 2y 'vector(1)'
muster up
muster copy alerts.yml monitor-1:/tmp/alerts.yml
on monitor-1 'promtool test rules /tmp/alerts.yml'
describe 2y 'vector(77)'
muster up
expect 'vector\(77\)' on monitor-1 'curl -s localhost:9090/api/v1/rules'
describe 2y 'vector('
refused 'has not loaded its rules' muster up

on monitor-1 'printf "past 7 %s\n# EOF\n" "$(date -d -60days +%s)" > /tmp/past
    runuser -u prometheus -- promtool tsdb create-blocks-from openmetrics /tmp/past /var/lib/prometheus/metrics2'
describe 8w 'vector(77)'
refused 'deletes all older measurements' muster up --yes
describe 1y 'vector(77)'
muster up

on store-1 'head -c 60M /dev/urandom > /var/log/muster-logs/monitor-1/filler'
sed s/256/64/ cluster.yaml > smaller.yaml
refused 'do not fit into 64 MiB' muster up smaller.yaml --yes

on store-1 'systemctl stop muster-logs-server gluster-pool; kill -KILL "$(pidof glusterfsd)"'
eventually 'its journal does not reach store-1: Connection refused' muster status --json
muster up
eventually '^gone$' on monitor-1 'test -e /run/muster/warnings/logs || echo gone'
expect '^text$' on store-1 'umask 077; echo text > /shared/file; setfacl -m u:nobody:r /shared/file; runuser -u nobody cat /shared/file'
muster down --yes
