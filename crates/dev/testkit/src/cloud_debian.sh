# Ends the boot of a machine whose system is Debian: systemd takes over, and cloud-init reads the user data from a folder.
# Expects `place` and `cgroup`, in the machine's root folder.
if [ -e user-data ]; then
    mkdir -p var/lib/cloud/seed/nocloud; mv user-data var/lib/cloud/seed/nocloud
    echo "instance-id: ${place##*/}" >var/lib/cloud/seed/nocloud/meta-data
    printf 'datasource_list: [NoCloud]\nnetwork: {config: disabled}\ngrowpart: {mode: "off"}\nresize_rootfs: false\n' \
        >etc/cloud/cloud.cfg.d/00-test.cfg
    printf 'ssh_genkeytypes: [ed25519]\nlocale: false\ngrub_dpkg: {enabled: false}\n' >>etc/cloud/cloud.cfg.d/00-test.cfg
    chroot . systemctl -q enable ssh cloud-init-local cloud-init cloud-config cloud-final
fi
# The kernel's settings, devices and DMI data belong to the machine that runs the test.
mount --rbind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
if [ -d sys/class/dmi ]; then mount -t tmpfs tmpfs sys/class/dmi; fi
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts; mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts; ln -s pts/ptmx dev/ptmx
exec 3<&0 </dev/null
# This signal makes systemd end at once.
(cat <&3; kill -s RTMIN+14 1) &
mkdir -p "$cgroup"; echo 0 >"$cgroup/cgroup.procs"
exec unshare --cgroup sh -ec '
mount -t cgroup2 cgroup2 sys/fs/cgroup
pivot_root . mnt; umount -l /mnt
exec env -i container=other /lib/systemd/systemd'
