#!/bin/bash
# With a container, a service and a task on the site, each query of the dashboards has results, and alerts arrive.
muster node start worker-3
muster service add sleeper --nodes worker-1 -- sleep infinity
on galaxy-1 'galaxy-queue task submit -- sleep 900'
results() {
    curl -K login/proxy https://monitor.localhost:8443/prometheus/api/v1/query --data-urlencode "query=$1" | jq '.data.result | length'
}
jq -r '.panels[].targets[].expr | gsub("[$]__rate_interval"; "1m")' dashboards/*.json > queries
[ "$(wc -l < queries)" -gt 10 ]
while read -r query; do
    # Sandbox nodes have no memory controller; limits.sh checks this metric.
    if [ "$query" = muster_container_memory_bytes ]; then count='^[0-9]+$'; else count='^[1-9][0-9]*$'; fi
    eventually "$count" results "$query"
done < queries
on galaxy-1 'galaxy-queue task cancel last'

on worker-2 '! systemd-run --unit=broken --wait false'
on worker-1 'openssl req -x509 -newkey ed25519 -nodes -subj /CN=old -days 1 -keyout /root/old.key -out /root/old.pem
    openssl x509 -in /root/old.pem -key /root/old.key -days -1 -out /root/expired.pem
    mkdir -p /etc/systemd/system/muster-usage.service.d
    printf "[Service]\nExecStart=\nExecStart=/usr/local/sbin/muster-usage /root/exp*.pem\n" > /etc/systemd/system/muster-usage.service.d/old.conf
    systemctl daemon-reload; systemctl restart muster-usage'
muster node drain worker-1 --yes
for alert in ServiceDown.*sleeper CertificateExpiresSoon.*expired.pem UnitFailed.*broken; do
    eventually "$alert" on storage-1 'cat /root/alerts'
done
expect '^0$' results 'ALERTS{alertname=~"UnitFailed|CertificateExpiresSoon|TargetDown|UsageIncomplete", instance!~"worker-[12]"}'
