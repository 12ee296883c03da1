# Expects `name`, `bootstrap`, `account` and `key`.
set -e
umask 022
hostname "$name" 2>/dev/null || echo "$name" >/proc/sys/kernel/hostname
echo "$name" >/etc/hostname
# Not a loopback address, since services listen on the address of this name.
own=$(hostname -I 2>/dev/null | cut -d ' ' -f 1)
if [ -n "$own" ] && ! grep -qsw -e "$name" /etc/hosts; then echo "$own $name # muster-own-name" >>/etc/hosts || true; fi
if [ -d /etc/cloud/cloud.cfg.d ]; then
    # Otherwise cloud-init resets both at each boot.
    printf 'preserve_hostname: true\nmanage_etc_hosts: false\n' >/etc/cloud/cloud.cfg.d/99-muster.cfg
fi

mkdir -p "$data"; chmod 700 "$data"
(umask 077; printf '%s\n' "$bootstrap" >"$data/bootstrap.new"; mv "$data/bootstrap.new" "$data/bootstrap.json")
if [ -x "$program" ]; then ensure_init; start_agent || true; fi

# Not below /home, which clusters mount from elsewhere. The key comes last: a log-in shows that all else is done.
home=/var/lib/$account
id "$account" >/dev/null 2>&1 || useradd --system --home-dir "$home" --shell /bin/sh --password '*' "$account"
mkdir -p /etc/sudoers.d "$home/.ssh"
echo "$account ALL=(ALL) NOPASSWD: ALL" >"/etc/sudoers.d/$account"
chmod 440 "/etc/sudoers.d/$account"
echo "$key" >"$home/.ssh/authorized_keys"
if [ -e /sys/fs/selinux/enforce ]; then chcon -R -t ssh_home_t "$home/.ssh"; fi
flush "$data/bootstrap.json" "/etc/sudoers.d/$account" "$home/.ssh/authorized_keys"
