# Prepares a machine whose system is Debian for start_systemd.sh: cloud-init reads the user data from a folder.
# Expects `place`, in the machine's root folder.
if [ -e user-data ]; then
    mkdir -p var/lib/cloud/seed/nocloud; mv user-data var/lib/cloud/seed/nocloud
    echo "instance-id: ${place##*/}" >var/lib/cloud/seed/nocloud/meta-data
    printf 'datasource_list: [NoCloud]\nnetwork: {config: disabled}\ngrowpart: {mode: "off"}\nresize_rootfs: false\n' \
        >etc/cloud/cloud.cfg.d/00-test.cfg
    printf 'ssh_genkeytypes: [ed25519]\nlocale: false\ngrub_dpkg: {enabled: false}\n' >>etc/cloud/cloud.cfg.d/00-test.cfg
    chroot . systemctl -q enable ssh cloud-init-local cloud-init cloud-config cloud-final
fi
exec 3<&0 </dev/null
# This signal makes systemd end at once.
(cat <&3; kill -s RTMIN+14 1) &
