# A template for `kickstart`, for Rocky Linux 9 and its relatives. The host needs `disk`; only that one is erased.
text
lang en_US.UTF-8
keyboard us
timezone UTC --utc
rootpw --lock
network --hostname={{ name }}
firewall --enabled --port=7374:tcp,7376:tcp,7376:udp
ignoredisk --only-use=/dev/disk/by-id/*{{ disk }}
zerombr
clearpart --all --initlabel
autopart --nohome
reboot

%packages
@^minimal-environment
%end
