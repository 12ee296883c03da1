# shellcheck shell=sh
# Functions that add to the repository of the imitation of Rocky Linux.

# rpm_add NAME VERSION [FIELD] [SCRIPT]: the package has the files in /srv/rpm/NAME, and runs the script after its installation.
rpm_add() {
    mkdir -p "/srv/rpm/$1"
    {
        printf '%s\n' "Name: $1" "Version: $2" "${3:-}" 'Release: 1' 'BuildArch: noarch' 'License: none' 'Summary: test' \
            %description %install 'mkdir -p %buildroot' "cp -rT /srv/rpm/$1 %buildroot" %files
        find "/srv/rpm/$1" -type f -printf '/%P\n'
        [ -z "${4:-}" ] || printf '%s\n' %post "$4"
    } >/tmp/package.spec
    rpmbuild --quiet -bb --define '_rpmdir /var/local/rpms' --define '__os_install_post %nil' /tmp/package.spec
}

# rpm_service PACKAGE UNIT COMMAND
rpm_service() {
    mkdir -p "/srv/rpm/$1/usr/lib/systemd/system"
    printf '%s\n' '[Service]' "ExecStart=$3" '[Install]' WantedBy=multi-user.target >"/srv/rpm/$1/usr/lib/systemd/system/$2.service"
}

# rpm_publish [NAME...]: version 2 of these packages is a security update.
rpm_publish() {
    # An overlay cannot rename the folder of the image.
    rm -rf /var/local/rpms/repodata
    createrepo_c --quiet /var/local/rpms
    {
        echo '<updates><update type="security"><id>TEST-1</id><pkglist><collection>'
        for name; do echo "<package name='$name' epoch='0' version='2' release='1' arch='noarch'/>"; done
        echo '</collection></pkglist></update></updates>'
    } >/tmp/updateinfo.xml
    modifyrepo_c /tmp/updateinfo.xml /var/local/rpms/repodata
    dnf --quiet --refresh makecache
}
