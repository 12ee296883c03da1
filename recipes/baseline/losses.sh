#!/bin/sh
# Lists who would lose access. Only the values at the top are filled in from the cluster file.
has_firewall='{{ "yes" if vars.firewall }}'
open=' {{ let.public_ports | join(" ") }} {{ "319 320" if vars.ptp }} 68 546 '
own='{{ ([group.listening.agent] + group.listening.tcp + group.listening.udp) | join(" ") }}'
limited=' {{ let.own_sources | selectattr("from") | map(attribute="port") | join(" ") }} {{ let.public_ports | join(" ") if vars.ports_from }} '
hardens_sshd='{{ "yes" if vars.harden_sshd }}'
enabled=' {{ vars.sshd | items | selectattr(1, "in", [true, "yes"]) | map("first") | map("lower") | join(" ") }} '
with_keys=' {{ vars.admins | selectattr("ssh_authorized_keys") | map(attribute="name") | join(" ") }} '

# check.sh compares the rules of a node that has a firewall already.
if [ -n "$has_firewall" ] && [ ! -s /var/lib/muster/access/firewall.nft ]; then
  open="$open$own $(sshd_ports | tr '\n' ' ')"
  listening=$(ss -Hlntup)
  echo "$listening" | awk -v open="$open" -v limited="$limited" '
    !NF || $5 ~ /^(127\.|\[::1\]|\[::ffff:127\.)|%lo:/ { next }
    { port = $5; sub(/.*:/, "", port); split($7, process, "\""); name = process[2] ? process[2] : "the kernel" }
    index(limited, " " port " ") { name = name " outside the sources of its ports" }
    (index(open, " " port " ") && !index(limited, " " port " ")) || (port == 22 && name ~ /^(sshd|systemd)$/) { next }
    !seen[$1 port]++ { if (ports[name]) ports[name] = ports[name] " "; ports[name] = ports[name] port "/" $1 }
    END { for (name in ports) print name " (" ports[name] ")" }' | sort
  # Raw sockets, as of VRRP and OSPF. ICMP and IGMP pass, and 255 only sends.
  ss -Hanwp | awk '{ sub(/.*:/, "", $4); split($6, process, "\"") }
    $4 !~ /^(1|2|6|17|58|255)$/ { print process[2] " (IP protocol " $4 ")" }' | sort -u
fi

[ -n "$hardens_sshd" ] || exit 0
case $enabled in *' passwordauthentication '*) exit 0 ;; esac
command -v sshd >/dev/null || exit 0
config=$(cat /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf 2>/dev/null || true)
# If it cannot tell, its default is to accept passwords.
settings_of() { sshd_settings_of "$1" 2>/dev/null || echo 'passwordauthentication yes'; }
asks() { grep -qE '^(password|kbdinteractive)authentication yes'; }
settings=$(settings_of nobody) accounts=
has_blocks=$(echo "$config" | grep -i '^[[:space:]]*Match ' || true)
[ -n "$has_blocks" ] || echo "$settings" | asks || exit 0
names=$(awk -F : '$7 !~ /\/(nologin|false|sync)$/ { print $1 }' /etc/passwd)
for name in $names; do
  if [ -n "$has_blocks" ]; then
    settings=$(settings_of "$name")
    # A block may keep them on.
    if ! echo "$settings" | asks ||
      sshd_settings_of "$name" -o PasswordAuthentication=no -o KbdInteractiveAuthentication=no 2>/dev/null | asks; then continue; fi
  fi
  methods=$(echo "$settings" | sed -n 's/^authenticationmethods //p' | tr ' ' '\n')
  if [ -n "$methods" ] && ! echo "$methods" | grep -qvE 'password|keyboard'; then
    accounts="$accounts $name"
    continue
  fi
  awk -F : -v name="$name" '$1 == name && $2 ~ /^[^!*]/ { found = 1 } END { exit !found }' /etc/shadow || continue
  case $with_keys in *" $name "*) continue ;; esac
  [ "$name" != root ] || echo "$settings" | grep -qx 'permitrootlogin yes' || continue
  for file in $(echo "$settings" | sshd_key_files "$name"); do
    ! grep -qs '^[[:space:]]*[^#[:space:]]' "$file" || continue 2
  done
  accounts="$accounts $name"
done
[ -z "$accounts" ] || echo "accounts that need a password (${accounts# })"
sed -En 's/^passwd:.*\b(ldap|nis|sss|winbind)\b.*/accounts of \1 without a key/p' /etc/nsswitch.conf
