#!/bin/sh
# Keeps the rules of Prometheus equal to their files.
#   load     makes it read them
#   verify   succeeds if it has accepted them as they are now
set -eu
loaded=/run/prometheus-rules-loaded

checksum() { cat /etc/prometheus/rules/*.yml | sha256sum; }
ask() { curl --fail --silent --noproxy '*' "$@"; }

load() {
    systemctl is-active --quiet prometheus || { rm -f $loaded; return; }
    ask --retry 120 --retry-delay 1 --retry-all-errors localhost:9090/-/ready
    # Files that change meanwhile do not start this again.
    before=
    until [ "$before" = "$(checksum)" ]; do
        before=$(checksum)
        systemctl reload prometheus
        sleep 1
    done
    echo "$before" >$loaded
}

verify() {
    if ! ask localhost:9090/metrics | grep -qx 'prometheus_config_last_reload_successful 1'; then
        echo "Prometheus has not loaded its rules: $(promtool check config /etc/prometheus/prometheus.yml 2>&1 >/dev/null | tr -s '\n ' ' ')"
        exit 1
    fi
    [ ! -e $loaded ] || checksum | cmp -s - $loaded || { echo "Prometheus has not read the latest rules yet"; exit 1; }
}

case ${1-} in
    load | verify) "$1" ;;
    *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
