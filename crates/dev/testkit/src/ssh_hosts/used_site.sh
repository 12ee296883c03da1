#!/bin/sh
# Prepares what used hosts share: their network, and the layer that makes an image of Debian a system in use. Then it waits, as the
# first process of the namespaces in which the hosts run.
#
#   used_site.sh FOLDER      FOLDER/ready appears when hosts can be installed
set -eu
umask 022
cd "$1"

ip -batch - <<LINKS
link set lo up
link add street address 02:00:00:00:00:01 type bridge
link set street up
addr add 10.91.0.1/24 dev street
LINKS

# The /dev of a container lacks the loop devices that are added after its start.
if [ "$(findmnt --noheadings --output FSTYPE /dev)" = tmpfs ]; then mount -t devtmpfs devtmpfs /dev; fi

# Disks are in memory, where flushing them costs nothing.
mkdir memory
mount -t tmpfs -o mode=755 memory memory
mkdir memory/layer memory/work memory/root
mount -t overlay -o "lowerdir=$(cat layers),upperdir=$1/memory/layer,workdir=$1/memory/work" overlay memory/root

env -i PATH=/usr/sbin:/usr/bin key="$(cat key.pub)" password_hash="$(cat password_hash)" chroot memory/root sh -eu <<'SYSTEM'
useradd --create-home --shell /bin/bash --uid 4001 admin
useradd --create-home --shell /bin/bash --uid 4002 --groups sudo --password "$password_hash" asked
useradd --create-home --shell /bin/bash --uid 4003 plain
for account in admin asked plain; do
    mkdir -m 700 "/home/$account/.ssh"
    echo "$key" >"/home/$account/.ssh/authorized_keys"
    chown -R "$account:" "/home/$account/.ssh"
done
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
chmod 440 /etc/sudoers.d/admin

# The drop-in belongs to sandbox nodes. The default key exchange takes ten times the processor time.
rm -rf /etc/systemd/system/ssh.service.d /usr/lib/muster
echo 'KexAlgorithms curve25519-sha256' >/etc/ssh/sshd_config.d/speed.conf
[ ! -e /etc/nginx ] || sed -i 's/^worker_processes .*/worker_processes 1;/' /etc/nginx/nginx.conf
echo 'deb [trusted=yes] file:/run/repository bookworm main' >/etc/apt/sources.list

# Unlike that of a real host, the image's dpkg flushes nothing, so a power cut would leave its files empty.
sed -i /^force-unsafe-io/d /etc/dpkg/dpkg.cfg.d/*

mkdir /data
printf '# Edited by hand.\n/dev/sdb  /data  ext4  defaults,nofail  0 0\n' >/etc/fstab
cat >/lib/systemd/system/mount-disks.service <<UNIT
[Unit]
Description=Mount the disks in /etc/fstab, which systemd leaves out in a container
DefaultDependencies=no
Before=local-fs.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mount --all --types ext4
[Install]
RequiredBy=local-fs.target
UNIT

SYSTEMCTL_SKIP_SYSV=1 systemctl --quiet --root=/ enable ssh mount-disks
# These would only repeat what the image has done, or start at times that no test expects.
systemctl --quiet --root=/ mask ldconfig.service getty.target systemd-journald-audit.socket exim4.service sysstat.service \
    dpkg-db-backup.timer exim4-base.timer logrotate.timer
rm -f /etc/cron.d/* /etc/cron.daily/* /usr/sbin/sendmail
SYSTEM
if [ -s traits ]; then
    # shellcheck disable=SC2016 # The inner shell expands it.
    unshare --mount sh -ec 'mount -t proc -o ro proc memory/root/proc; mount --rbind /dev memory/root/dev
        env -i PATH=/usr/sbin:/usr/bin HOME=/root SYSTEMCTL_SKIP_SYSV=1 chroot memory/root sh -euc "$(cat traits)"'
fi
umount memory/root

: >ready
sleep infinity &
wait
