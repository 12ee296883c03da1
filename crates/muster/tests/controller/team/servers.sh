#!/bin/bash
# Servers with old certificates, without the functions of the WAL, read-only, and behind a pooler.
# shellcheck disable=SC2154 # The test sets `data`, `port`, `free_port` and `tools`.

tool() { env "LD_LIBRARY_PATH=$tools/usr/lib/$(uname -m)-linux-gnu" "PATH=$tools/usr/sbin:$tools/usr/lib/postgresql/15/bin:$PATH:/usr/sbin" "$@"; }
sql() { tool psql -XAtq -h "$data/.." -p "$port" -U admin -c "$1" "${2:-postgres}"; }
reload() { sql 'SELECT pg_reload_conf()'; sleep 1; }
with() { MUSTER_STORE="host=localhost hostaddr=127.0.0.1 port=$port user=muster $*" muster ls; }

sql 'REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn() FROM PUBLIC' muster
printf 'cluster: demo\ngroups: { web: }\n' >cluster.yaml
expect 'ok +database' muster doctor
muster up
sql 'REVOKE UPDATE ON muster.node FROM muster' muster
refused 'may not write' muster doctor
sql 'GRANT UPDATE ON muster.node TO muster' muster

sql 'ALTER DATABASE muster SET default_transaction_read_only = on'
muster status
on web-1 true
muster state backup saved
expect 'cluster demo: web-1' muster state verify saved
refused read-only muster doctor
refused read-only muster up
sql 'ALTER DATABASE muster RESET default_transaction_read_only'

for name in root other; do openssl req -new -x509 -nodes -subj /CN=root -keyout $name.key -out $name.crt; done
openssl req -new -nodes -subj /CN=localhost -keyout "$data/server.key" | openssl x509 -req -CA root.crt -CAkey root.key -out "$data/server.crt"
sql 'ALTER SYSTEM SET ssl = on'
for version in TLSv1.3 TLSv1.2; do
    sql "ALTER SYSTEM SET ssl_max_protocol_version = '$version'"
    reload
    with sslmode=require channel_binding=require
    with sslmode=verify-full sslrootcert=root.crt ssl_min_protocol_version=$version
done
refused 'TLS 1.3' with ssl_min_protocol_version=TLSv1.3
refused certificate with sslmode=verify-ca sslrootcert=other.crt
refused certificate with sslmode=verify-full sslrootcert=root.crt host=other.invalid
refused binding with sslmode=disable channel_binding=require
for name in IP:192.0.2.1 DNS:other.invalid; do
    openssl req -x509 -key "$data/server.key" -subj /CN=localhost -CA root.crt -CAkey root.key -out "$data/server.crt" \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=$name
    reload
    # The common name counts unless there is an alternative one of its type.
    [[ $name == IP:* ]] && code=0 || code=69
    exits "$code" with sslmode=verify-full sslrootcert=root.crt
done
sed -i 's/^host /hostnossl /' "$data/pg_hba.conf"
reload
with sslmode=prefer
refused pg_hba with sslmode=require

{
    printf '%s\n' '[pgbouncer]' listen_addr=127.0.0.1 "listen_port=$free_port" unix_socket_dir= auth_type=any pidfile=pooler.pid '[databases]'
    for mode in session transaction statement; do echo "$mode = host=${data%/*} port=$port user=muster dbname=muster pool_mode=$mode"; done
    echo "full = host=${data%/*} port=$port user=muster dbname=muster pool_size=1"
} >pooler.ini
tool timeout 120 unshare --user --map-user=65534 pgbouncer pooler.ini >pooler.log 2>&1 &
eventually demo with "port=$free_port" dbname=session
for mode in transaction statement; do refused PgBouncer with "port=$free_port" dbname=$mode; done
refused 'it is full' with "port=$free_port" dbname=full connect_timeout=2
expect public tool psql -XAt -h 127.0.0.1 -p "$free_port" -U muster -c 'SHOW search_path' transaction
kill "$(cat pooler.pid)"
muster down --yes
