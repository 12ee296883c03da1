mkdir -p /var/lib/cloud/scripts/per-boot
cat >/var/lib/cloud/scripts/per-boot/muster-expiry <<'SCRIPT'
#!/bin/sh
# Powers the machine off at the time in its tag muster.expires. Without the tag or an answer, it keeps running.
grep -qsx -e 'Amazon EC2' -e '.*\.amazon' /sys/class/dmi/id/sys_vendor /sys/class/dmi/id/bios_version || exit 0
if [ "${1:-}" != watch ]; then
    [ ! -d /run/systemd/system ] || exec systemd-run --quiet --no-block --unit muster-expiry /bin/sh "$0" watch
    setsid /bin/sh "$0" watch </dev/null >/dev/null 2>&1 &
    exit 0
fi
service=${AWS_EC2_METADATA_SERVICE_ENDPOINT:-http://169.254.169.254}/latest
ask() { curl -fs --noproxy '*' --max-time 5 "$@"; }
while :; do
    token=$(ask -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 10' "$service/api/token")
    end=$(echo "X-aws-ec2-metadata-token: $token" | ask -H @- "$service/meta-data/tags/instance/muster.expires")
    if [ -n "$end" ] && end=$(date -d "$end" +%s) && [ "$(date +%s)" -ge "$end" ]; then poweroff; fi
    sleep 60
done
SCRIPT
chmod 755 /var/lib/cloud/scripts/per-boot/muster-expiry
sh /var/lib/cloud/scripts/per-boot/muster-expiry
