#!/bin/bash
# Writes `kernel` and `initrd`: a system for arm64 from packages of Debian 13, which runs in memory and admits $SSH_KEY.

# shellcheck disable=SC2016 # apt expands it.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
extract() { # FOLDER PACKAGES
    mmdebstrap --quiet --variant=extract --architectures=arm64 --include="$2" trixie "$1" \
        "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main"
}
extract linux linux-image-arm64-16k
extract root busybox,dropbear-bin
cp linux/boot/vmlinuz-* kernel

cd root || exit
mkdir -p dev proc sys tmp run var/log usr/local/bin etc/dropbear root/.ssh modules
for folder in bin sbin lib; do [ -e $folder ] || ln -s usr/$folder .; done
rm -r var/lib/apt var/cache usr/share
number=0
for module in virtio_mmio failover net_failover virtio_net; do
    number=$((number + 1))
    xz -dc "$(find ../linux -name $module.ko.xz)" >modules/$number.ko
done
cp "$SSH_KEY.pub" root/.ssh/authorized_keys
echo root:x:0:0::/root:/bin/sh >etc/passwd
echo root:x:0: >etc/group
echo 127.0.0.1 localhost arm >etc/hosts

cat >init <<'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
if [ "$1" != switched ]; then
    # Like other hosts, it gets a root file system that `df` lists.
    mkdir /.disk
    mount -t tmpfs -o mode=755 disk /.disk
    cp -a /* /.disk
    exec switch_root /.disk /init switched
fi
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
for module in /modules/*; do insmod $module; done
hostname arm
ip link set lo up
ip link set eth0 up
ip address add 10.91.0.64/24 dev eth0
dropbear -R -E
while :; do sleep 600; done
END
chmod +x init
find . | cpio --quiet --create --format=newc >../initrd
