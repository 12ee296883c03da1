#!/bin/sh
# Prints the units and sockets of a node, and the state of the files that the arguments name. Each line begins with its kind.
set -eu

if [ -d /run/systemd/system ]; then
  # A node can be ready while systemd still starts the units of its image.
  timeout 60 systemctl is-system-running --wait >/dev/null || true
  types=service,timer,socket,path
  active=$(systemctl list-units --plain --no-legend --full --type=$types --state=active)
  enabled=$(systemctl list-unit-files --no-legend --full --type=$types --state=enabled)
  echo "$active" | sed 's/^/active /'
  echo "$enabled" | sed 's/^/enabled /'
fi

# Ports that the kernel chooses differ from one start to the next.
range=$(cat /proc/sys/net/ipv4/ip_local_port_range)
first=${range%%[!0-9]*}
last=${range##*[!0-9]}
for table in tcp tcp6 udp udp6; do
  [ -e /proc/net/$table ] || continue
  sockets=$(cat /proc/net/$table)
  echo "$sockets" | while read -r _ address _ state _; do
    case ${table%6}/$state in
      tcp/0A | udp/07) port=$((0x${address#*:})) ;;
      *) continue ;;
    esac
    # So do the reserved ports that the C library chooses for local RPC calls, as in rpc.statd.
    if [ "$table/${address%:*}" = udp/0100007F ] && [ "$port" -ge 512 ] && [ "$port" -lt 1024 ]; then
      continue
    fi
    if [ "$port" -lt "$first" ] || [ "$port" -gt "$last" ]; then
      echo "port ${table%6}/$port"
    fi
  done
done

for path; do
  [ -f "$path" ] || continue
  sum=$(sha256sum <"$path")
  access=$(stat -L -c %a:%U:%G "$path")
  printf 'file %s:%s %s\n' "${sum%% *}" "$access" "$path"
done
