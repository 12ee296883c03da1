# Ends the boot of a machine in namespaces: systemd replaces this shell, in the control group `$cgroup`.
# Runs in the machine's root folder, where `proc` and `run` are mounted. The files in `$devices` become further devices.

# The kernel's global settings, devices, clock and DMI data belong to the machine that runs the test.
mount --bind proc/sys/net proc/sys/net
mount --rbind -o ro proc/sys proc/sys
if [ -e proc/sysrq-trigger ]; then mount --bind -o ro proc/sysrq-trigger proc/sysrq-trigger; fi
mount -t sysfs -o ro sysfs sys
if [ -d sys/class/dmi ]; then mount -t tmpfs tmpfs sys/class/dmi; fi

mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
if [ -n "${devices-}" ]; then cp -aT "$devices" dev; fi
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx

mkdir -p "${cgroup:?}"
echo 0 >"$cgroup/cgroup.procs"
# The `env` of Rust's coreutils would stay the first process, so this uses the one outside.
exec env -i container=other "$(command -v unshare)" --cgroup sh -ec '
mount -t cgroup2 cgroup2 sys/fs/cgroup
pivot_root . mnt
umount -l /mnt
mount --make-rshared /
exec setpriv --bounding-set=-audit_control,-audit_read,-sys_module,-sys_rawio,-sys_time,-syslog \
    /lib/systemd/systemd'
