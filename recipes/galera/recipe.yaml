name: galera
description: MariaDB with Galera; every node has all data, and accepts reads and writes.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  database: { type: text, default: app, pattern: "[a-z][a-z0-9_]*", help: "the first database, and the name of its user" }

secrets:
  password: { bytes: 24, help: password of that user }
  ca: { as: ca, help: nodes authenticate each other with its certificates }

data:
  databases:
    kind: replicated
    folders: /var/lib/mysql
    # A node that joins replaces all its databases and accounts with those of the cluster.
    find: |
      for folder in $({ echo /var/lib/mysql; my_print_defaults --mysqld 2>/dev/null | sed -n 's/^--datadir=//p'; } | sort -u); do
        for path in "$folder"/*/; do
          case $(basename "$path") in '*' | mysql | performance_schema | sys | lost+found) ;; *) echo "the database ${path%/}" ;; esac
        done
        [ ! -e "$folder/grastate.dat" ] || echo "the membership of a Galera cluster"
      done
      mariadb -Nse "SELECT DISTINCT CONCAT('the account ', user) FROM mysql.user WHERE user NOT IN ('', 'root', 'mysql', 'mariadb.sys', 'PUBLIC', 'debian-sys-maint')" 2>/dev/null || true
    save: /etc/mysql/galera-dump save
    load: /etc/mysql/galera-dump load {{ vars.database }} && mariadb < /etc/mysql/database.sql
    verify: /etc/mysql/galera-dump verify
    identity: mariadb -Nse 'SHOW STATUS LIKE "wsrep_cluster_state_uuid"' | cut -f 2 | grep '[1-9a-f]'
    secrets: [password, ca]

one_at_a_time: true
check: { source: check.sh }
packages: [mariadb-server, galera-4, rsync, stunnel4]
ports: [3306]
internal_ports: [4444, 4567, 4568]
without_login: [{ port: 4444, what: "the data of a node, while it receives its first copy" }]
without_tls: [{ port: 3306, what: MariaDB }]

files:
  /etc/mysql/mariadb.conf.d/70-galera.cnf: { template: galera.cnf.j2 }
  # Read only at a start, so that a change of members restarts no node.
  /etc/mysql/mariadb.conf.d/71-members.cnf: { template: members.cnf.j2 }
  /etc/mysql/tls/ca.crt: { template: ca.crt.j2 }
  /etc/mysql/tls/node.crt: { template: node.crt.j2 }
  /etc/mysql/tls/node.key: { template: node.key.j2, mode: "0640", owner: "root:mysql", needed_by_data: false }
  /etc/mysql/database.sql: { template: database.sql.j2, mode: "0600" }
  /etc/mysql/galera-bootstrap: { template: bootstrap.sh.j2, mode: "0755" }
  /etc/mysql/galera-dump: { source: dump.sh, mode: "0755" }
  /etc/mysql/galera-quorum: { source: quorum.sh, mode: "0755" }
  /etc/systemd/system/mariadb.service.d/galera.conf: { source: unit.conf }

units:
  mariadb: { files: [/etc/mysql/mariadb.conf.d/70-galera.cnf, /etc/mysql/tls/node.crt], timeout: 1h }

reload:
  - name: galera-database
    files: [/etc/mysql/database.sql]
    command: |
      until mariadb -Nse 'SHOW STATUS LIKE "wsrep_ready"' | grep -qw ON; do sleep 1; done
      mariadb < /etc/mysql/database.sql

hooks:
  # A node that stops in order leaves the quorum, and the last one remembers that it has the newest data.
  drain: { command: systemctl stop mariadb }
  resume: { command: systemctl start mariadb, timeout: 1h }

health:
  # The script only explains a failure, so the check does not depend on it.
  command: >-
    mariadb -Nse 'SHOW STATUS LIKE "wsrep_local_state_comment"' | tee /dev/stderr | grep -qE 'Synced|Donor' ||
    { /etc/mysql/galera-quorum {{ node.name }} 2>/dev/null; false; }
  timeout: 5m

cluster_health:
  command: |
    size=$(mariadb -Nse 'SHOW STATUS LIKE "wsrep_cluster_size"' | cut -f2)
    echo "$size of {{ group.count }} members of {{ group.name }}"
    test "$size" = {{ group.count }}

test:
  cluster:
    groups:
      db: { recipe: galera, image: debian-12, count: 3..4 }
  write:
    on: db-1
    command: mariadb app -e 'CREATE TABLE IF NOT EXISTS t (id SERIAL PRIMARY KEY, v TEXT); INSERT INTO t (v) VALUES ("stored")'
  verify:
    - { on: "@db", command: "mariadb app -Nse 'SELECT v FROM t' | grep -x stored" }
    - on: db-2
      command: MYSQL_PWD=$(sed -n "s/^ALTER.* BY '\(.*\)';/\1/p" /etc/mysql/database.sql) mariadb -h db-3 -u app app -e 'SELECT 1'
  load:
    on: db-1
    # As a client with several hosts does: the node that copies its data to a new one accepts no writes meanwhile.
    command: |
      export MYSQL_PWD=$(sed -n "s/^ALTER.* BY '\(.*\)';/\1/p" /etc/mysql/database.sql)
      for host in db-1 db-2; do mariadb -h $host -u app app -e 'INSERT INTO t (v) VALUES ("load")' && exit; done
      exit 1
  backup:
    write:
      on: db-1
      command: |
        mariadb <<'END'
        CREATE OR REPLACE DATABASE `the bank`; USE `the bank`;
        CREATE TABLE debit (id INT PRIMARY KEY, amount INT) SELECT 1 AS id, 0 AS amount;
        CREATE TABLE files (id INT PRIMARY KEY, content LONGBLOB) SELECT 1 AS id, REPEAT(x'00ff', 5000000) AS content;
        CREATE TABLE credit (id INT PRIMARY KEY, amount INT) SELECT 1 AS id, 0 AS amount;
        CREATE TABLE dropped (id INT PRIMARY KEY);
        CREATE VIEW balance AS SELECT debit.amount + credit.amount AS total FROM debit, credit;
        CREATE OR REPLACE ROLE reader; GRANT SELECT ON balance TO reader; GRANT SELECT ON dropped TO reader; DROP TABLE dropped;
        CREATE OR REPLACE USER clerk IDENTIFIED BY 'ledger'; GRANT reader TO clerk; SET DEFAULT ROLE reader FOR clerk;
        CREATE OR REPLACE USER guest;
        END
    # The two tables agree only in a dump of one moment.
    load:
      on: db-1
      command: |
        yes 'BEGIN; UPDATE debit SET amount = amount - 1; UPDATE credit SET amount = amount + 1; COMMIT; DO SLEEP(0.02);' |
          head -n 200 | mariadb 'the bank'
    verify:
      # After the loss of the cluster, the accounts of the backup wait for an administrator.
      - on: "@db"
        command: |
          test -e /var/backups/galera-unlock.sql || exit 0
          mariadb -h "$(hostname)" -u guest -e 'DO 1' 2>&1 | grep locked && /etc/mysql/galera-dump unlock
      - on: "@db"
        command: |
          MYSQL_PWD=ledger mariadb -h "$(hostname)" -u clerk 'the bank' -Nse 'SELECT total FROM balance' | grep -x 0
          mariadb 'the bank' -Nse "SELECT content = REPEAT(x'00ff', 5000000) FROM files" | grep -x 1
          test -z "$(mariadb -Nse "SHOW DATABASES LIKE 'later'")"
          # Either the account from before the change, or the one from after it.
          users=$(mariadb -Nse "SELECT user FROM mysql.user WHERE user IN ('guest', 'later')")
          if [ -e /root/changed ]; then test "$users" = later; else test "$users" = guest; fi
    change:
      - { on: db-2, command: "mariadb -e 'CREATE DATABASE later; CREATE USER later; DROP USER guest; DELETE FROM app.t'" }
      - { on: "@db", command: touch /root/changed }
  edits:
    - vars: { database: shop }
      verify: { on: "@db", command: "mariadb shop -e 'SELECT 1'" }
  removed: { on: "@db", command: test -s /var/lib/mysql/app/t.ibd }
  ignore: [/etc/mysql/database.sql] # it has the password for the kept data
  foreign_write: { on: db-1, command: "mariadb -e 'CREATE DATABASE shop; CREATE TABLE shop.orders SELECT 7 AS id'" }
  foreign_verify: { on: db-1, command: "mariadb -Nse 'SELECT id FROM shop.orders' | grep -x 7" }
