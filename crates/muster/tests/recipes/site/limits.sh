#!/bin/bash
# In a kernel of its own with cgroup v2, the containers of Galaxy's workers have their limits, and the collector reports their usage.
# shellcheck disable=SC2016 # The nodes expand these.
cat > cluster.yaml <<'END'
cluster: limits
provider: qemu
groups:
  jobs: { recipe: [galaxy/docker, monitoring/node, monitoring/usage], image: debian-12, size: 1G }
END
muster up
on jobs-1 'tar -C / -ch bin/sh $(ldd /bin/sh | grep -o "/[^ ]*") | docker import - shell'
run='GALAXY_MEMORY_MB=64 MUSTER_TASK_ID=7 galaxy-docker run --cpus 0.25 --net none'
expect 'exit 137' on jobs-1 "$run --rm shell /bin/sh -c 'a=a; while :; do a=\$a\$a; done' || echo exit \$?"
# It holds 8 MiB, and uses all the time that it gets.
on jobs-1 "$run --detach --name busy shell /bin/sh -c 'a=aaaaaaaa; while [ \${#a} -lt 8000000 ]; do a=\$a\$a; done; while :; do :; done'"
value() { on jobs-1 "awk '/^muster_$1/ { print \$NF }' /var/lib/prometheus/node-exporter/muster.prom"; }
is_between() { value "$1" | awk -v low="$2" -v high="$3" '$1 >= low && $1 <= high { print "yes" } { print }'; }
eventually yes is_between container_memory_bytes 8000000 67108864
eventually yes is_between 'task_memory_bytes.task="7"' 8000000 67108864
eventually yes is_between container_cpu_seconds_total 2 1000
eventually yes is_between 'task_cpu_seconds_total.task="7"' 2 1000
expect '^67108864' value container_memory_limit_bytes
expect '^0.25$' value container_cpu_limit
expect '^0$' value usage_errors
expect '^nr_throttled [1-9]' on jobs-1 'cat /sys/fs/cgroup/system.slice/docker-*.scope/cpu.stat'
expect '^0$' on jobs-1 'galaxy-docker clean >/dev/null; docker ps --all --quiet | wc -l'
muster down --yes
