# Prints the local accounts and groups without their passwords, and then the name of the log-in. Those of LDAP are not the host's own.
cut -d : -f 1,3,4,7 /etc/passwd | sed 's/^/user:/'
cut -d : -f 1,3 /etc/group | sed 's/^/group:/'
echo "login:$(id -un)"
