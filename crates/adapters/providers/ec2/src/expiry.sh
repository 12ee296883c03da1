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
# ask METHOD PATH reads a header from its input, so that no list of processes shows the token.
if command -v curl >/dev/null; then
    ask() { curl -fs --noproxy '*' --max-time 5 -X "$1" -H @- "$service/$2"; }
else
    # An image without curl has Python, since cloud-init needs it.
    ask() {
        no_proxy='*' python3 -c 'import sys, urllib.request as web
request = web.Request(sys.argv[2], headers=dict([input().split(": ")]), method=sys.argv[1])
print(web.urlopen(request, timeout=5).read().decode())' "$1" "$service/$2" 2>/dev/null
    }
fi
while :; do
    token=$(echo 'X-aws-ec2-metadata-token-ttl-seconds: 10' | ask PUT api/token)
    end=$(echo "X-aws-ec2-metadata-token: $token" | ask GET meta-data/tags/instance/muster.expires)
    if [ -n "$end" ] && end=$(date -d "$end" +%s) && [ "$(date +%s)" -ge "$end" ]; then poweroff; fi
    sleep 60
done
SCRIPT
chmod 755 /var/lib/cloud/scripts/per-boot/muster-expiry
sh /var/lib/cloud/scripts/per-boot/muster-expiry
