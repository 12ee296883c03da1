# Functions that make the file system of a used host resemble another system. One of them runs there before the first boot.

units() { systemctl --quiet --root=/ "$@"; }

# FILE LINE...
put() (
    file=$1
    shift
    mkdir -p "${file%/*}"
    rm -f "$file"
    printf '%s\n' "$@" >"$file"
)

# ID VERSION RELATIVES
name_system() { put /etc/os-release "ID=$1" "VERSION_ID=\"$2\"" "ID_LIKE=\"$3\"" "PRETTY_NAME=\"Imitation of $1 $2\""; }

ubuntu_22_04() {
    name_system ubuntu 22.04 debian
    echo 'HOME_MODE 0750' >>/etc/login.defs
    chmod 750 /home/*
    put /etc/ssh/sshd_config.d/50-cloud-init.conf 'PasswordAuthentication yes'
    chmod 600 /etc/ssh/sshd_config.d/50-cloud-init.conf
}

# shellcheck disable=SC2016 # The lines are programs.
ubuntu_24_04() {
    ubuntu_22_04
    name_system ubuntu 24.04 debian
    put /etc/needrestart/conf.d/automatic.conf '$nrconf{restart} = "a";'

    # This also removes the name sshd.service.
    units disable ssh.service
    units enable ssh.socket
    put /lib/systemd/system-generators/sshd-socket '#!/bin/sh' \
        'mkdir -p "$1/ssh.socket.d"' \
        'awk "/^Port / { if (!count++) print \"[Socket]\nListenStream=\"; print \"ListenStream=\" \$2 }" /etc/ssh/sshd_config.d/* >"$1/ssh.socket.d/ports.conf"'
    chmod 755 /lib/systemd/system-generators/sshd-socket
}

ubuntu_26_04() {
    ubuntu_24_04
    name_system ubuntu 26.04 debian
    ln -sf ssh.service /lib/systemd/system/sshd.service
    ln -sf "$(command -v sudo-rs)" /usr/bin/sudo
    ln -sf "$(command -v visudo-rs)" /usr/sbin/visudo

    # No server answers at this address of the test's network.
    put /etc/chrony/sources.d/ubuntu-ntp-pools.sources 'server 10.91.0.1 iburst nts prefer'

    dpkg-query --listfiles coreutils | sed -n 's,^/usr/bin/,,p' | grep -vxE 'cp|mv|rm' | while read -r name; do
        [ ! -e "/usr/lib/cargo/bin/coreutils/$name" ] || cp -sf "/usr/lib/cargo/bin/coreutils/$name" /usr/bin
    done
}

# Debian 12 has the releases of Slurm and systemd that Rocky Linux 9 has.
rocky_9() {
    name_system rocky 9.6 'rhel centos fedora'
    groupmod --new-name wheel sudo
    sed -i 's/^%sudo/%wheel/; s,/usr/local/s*bin:,,g' /etc/sudoers

    for old in ssh chrony; do
        units disable $old
        grep -v '^Alias=' /lib/systemd/system/$old.service >/lib/systemd/system/${old}d.service
        rm -f /lib/systemd/system/$old.service /lib/systemd/system/$old.socket /etc/init.d/$old
        units enable ${old}d
    done
    mv /lib/systemd/system/chrony.service.d /lib/systemd/system/chronyd.service.d
    grep -v '^confdir' /etc/chrony/chrony.conf >/etc/chrony.conf
    put /etc/default/chrony 'DAEMON_OPTS="-x -f /etc/chrony.conf"'
    put /lib/systemd/system/dnf-automatic.timer '[Timer]' 'OnActiveSec=1d' '[Install]' 'WantedBy=timers.target'
    put /lib/systemd/system/dnf-automatic.service '[Service]' 'Type=oneshot' 'ExecStart=/usr/bin/dnf-automatic /etc/dnf/automatic.conf --timer'
    # Debian has its code, but not its command.
    put /usr/bin/dnf-automatic '#!/usr/bin/python3' 'import sys, dnf.automatic.main' 'sys.exit(dnf.automatic.main.main(sys.argv[1:]))'
    chmod 755 /usr/bin/dnf-automatic
    if getent passwd slurm >/dev/null; then slurm_of_epel; fi
    empty_rpm_packages

    units disable ufw
    units enable firewalld
    rm -rf /etc/apt /etc/debian_version /etc/needrestart /etc/ufw /etc/init.d/ufw /var/lib/dpkg
    rm -f /usr/bin/apt* /usr/bin/dpkg* /usr/bin/tar /usr/sbin/needrestart /usr/sbin/ufw
    ln -sf bash /usr/bin/sh
}

slurm_of_epel() {
    units disable munge slurmctld slurmd slurmdbd
    sed -Ei '/^(User|Group)=/d; s,/etc/default/,/etc/sysconfig/,' /lib/systemd/system/slurm*.service
    userdel slurm
    rm -rf /var/lib/slurm /etc/default/slurm*
    mkdir -p /var/spool/slurm/ctld /var/spool/slurm/d /etc/my.cnf.d
}

# dnf can install these names, whose programs come from Debian.
empty_rpm_packages() {
    put /etc/rpm/macros '%_dbpath /var/lib/rpm'
    rpm --initdb
    put /tmp/names.spec 'Name: slurm' 'Version: 22.05.9' 'Release: 1' 'BuildArch: noarch' 'License: none' 'Summary: empty' %description %files
    for name in bindfs chrony diffutils dnf-automatic epel-release fuse-sshfs iproute mariadb-server munge nfs-utils nftables \
        policycoreutils-python-utils slurm-slurmctld slurm-slurmd slurm-slurmdbd sudo; do
        printf '%s\n' "%package -n $name" 'Summary: empty' "%description -n $name" "%files -n $name" >>/tmp/names.spec
    done
    rpmbuild --quiet -bb --define '_rpmdir /var/local/rpms' /tmp/names.spec
    createrepo_c --quiet /var/local/rpms
    put /etc/dnf/vars/releasever 9
    put /etc/yum.repos.d/local.repo '[local]' 'name=local' 'baseurl=file:///var/local/rpms' 'gpgcheck=0'
}

# shellcheck disable=SC2016
hardened() {
    printf '%s\n' 'UMASK 077' 'PASS_MAX_DAYS 365' >>/etc/login.defs
    useradd --defaults --inactive 30
    sed -i '1i umask 077' /etc/bash.bashrc
    put /etc/profile.d/hardened.sh 'umask 077' 'readonly TMOUT=600'
    put /etc/sudoers.d/hardened 'Defaults use_pty, timestamp_timeout=0, umask=077, logfile=/var/log/sudo.log'
    put /etc/ssh/sshd_config.d/hardened.conf 'Banner /etc/issue.net' 'DisableForwarding yes' 'MaxAuthTries 4' 'PermitRootLogin no'
    chmod 400 /etc/sudoers.d/hardened /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*
    put /lib/systemd/system/mount-disks.service.d/noexec.conf '[Service]' \
        'ExecStart=sh -ec "for folder in /home /run /tmp /var/log /var/tmp; do mountpoint -q $$folder || mount --bind $$folder $$folder; mount -o remount,bind,noexec,nosuid,nodev $$folder; done"'
}

# The packages of recipes are there from the start, and must not create data of their own.
rm -f /etc/systemd/system/*.wants/mariadb* /etc/systemd/system/*.wants/prometheus* /etc/systemd/system/*.wants/nfs-ganesha* \
    /etc/systemd/system/*.wants/apt-daily* /etc/systemd/system/*.wants/fstrim* /etc/systemd/system/*.wants/e2scrub*
# chrony only measures, since the clock is that of the machine that runs the test.
put /lib/systemd/system/chrony.service.d/container.conf '[Unit]' 'ConditionCapability=' 'ConditionVirtualization='
put /etc/default/chrony 'DAEMON_OPTS=-x'
rm -f /etc/chrony/sources.d/*.sources
sed -i '/^pool /d' /etc/chrony/chrony.conf
