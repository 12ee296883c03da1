#!/bin/sh
# Names the measurements that a shorter `retention` deletes.
retention() { sed -n 's/.*retention.time=\([0-9]*[hdwy]\).*/\1/p' "$1/files/etc/default/prometheus" 2>/dev/null; }

# Prometheus takes zero for its default of 15 days.
hours() {
    echo "$1" | awk '{ print int($0) * (/y/ ? 365 * 24 : /w/ ? 7 * 24 : /d/ ? 24 : 1) }' | sed 's/^0$/360/'
}

new=$(retention "$MUSTER_NEW") || exit 0
# A recipe that returns to its measurements has no old file.
if old=$(retention "$MUSTER_OLD") && [ "$(hours "$new")" -ge "$(hours "$old")" ]; then exit 0; fi

oldest_ms=$(sed -n 's/.*"minTime": *\([0-9]*\).*/\1/p' /var/lib/prometheus/metrics2/*/meta.json 2>/dev/null | sort -n | head -n 1)
if [ -n "$oldest_ms" ] && [ $((oldest_ms / 1000 + $(hours "$new") * 3600)) -lt "$(date +%s)" ]; then
    echo "loses_data: \`retention\` becomes $new, so Prometheus deletes all older measurements"
fi
