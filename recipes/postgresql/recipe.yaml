name: postgresql
description: A PostgreSQL server with its databases and roles, and the logins for the groups that use them.

systems:
  debian-12:
  debian-13:
  ubuntu: { tested: false }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  databases:
    type: list
    default: []
    help: "each belongs to a role of the same name, as in `[{name: shop, from: [web]}]`; set it for the whole cluster"
    items:
      type: mapping
      keys:
        name: &name { type: text, pattern: "[a-z][a-z0-9_]{0,62}", help: its name in lower case }
        from: &from { type: list, items: { type: group }, default: [], help: the groups whose nodes may log in }
        secret: &secret { type: text, default: "", help: the secret of the cluster file that has the password; by default one is generated }
        extensions: { type: list, items: { type: text, pattern: "[a-z][a-z0-9_-]*" }, default: [], help: "such as `pg_trgm`" }
  roles:
    type: list
    default: []
    help: "further roles, as in `[{name: reports, database: shop, from: [office]}]`; set it for the whole cluster"
    items:
      type: mapping
      keys:
        name: *name
        database: { type: text, help: the only database that it can use }
        access: { type: text, choices: [read, write], default: read, help: "`write` gives it the rights of the owner" }
        from: *from
        secret: *secret

secrets:
  seed: { help: the generated passwords are derived from it }

let:
  logins: "{{ vars.databases + vars.roles }}"

roles:
  server:
    description: stores the databases
    vars:
      settings: { type: mapping, default: {}, help: "for postgresql.conf, as in `{shared_buffers: 2GB}`" }
    data:
      databases:
        folders: /var/lib/postgresql
        # A new server has no database with a number of five digits.
        find: |
          for folder in $({ ls -d /var/lib/postgresql/*/*; pg_lsclusters --no-header | awk '{ print $6 }'; } 2>/dev/null | sort -u); do
            ! ls "$folder/base" "$folder/base/5" 2>/dev/null | grep -qE '^(1[6-9]|[2-9].|[0-9]{3,})[0-9]{3}$' || echo "the databases in $folder"
          done
        save: /usr/local/sbin/postgresql-dumps save
        load: /usr/local/sbin/postgresql-dumps load
        verify: /usr/local/sbin/postgresql-dumps verify
        secrets: [seed]
    packages: [postgresql, openssl]
    internal_ports: [5432]
    check: { source: check.sh }
    files:
      /etc/postgresql-common/muster/settings.conf: { template: settings.conf.j2, validate: sh /usr/local/sbin/postgresql-server validate }
      /etc/postgresql-common/muster/pg_hba.conf: { template: pg_hba.conf.j2 }
      /etc/postgresql-common/muster/logins.sql: { template: logins.sql.j2, mode: "0600", needed_by_data: false }
      /usr/local/sbin/postgresql-server: { source: server.sh, mode: "0755" }
      /usr/local/sbin/postgresql-dumps: { source: dumps.sh, mode: "0755" }
      /usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf: { source: built-in/galaxy/postgresql.conf }
    units:
      postgresql:
        files: [/etc/postgresql-common/muster/settings.conf]
        before: /usr/local/sbin/postgresql-server prepare
    on_remove: rm -f /etc/postgresql/*/*/conf.d/90-muster.conf /etc/postgresql-common/muster/server.*
    reload:
      - name: postgresql-crashes
        files: [/usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf]
        command: systemctl daemon-reload
      - name: postgresql-logins
        files: [/etc/postgresql-common/muster/logins.sql, /etc/postgresql-common/muster/pg_hba.conf]
        command: /usr/local/sbin/postgresql-server logins
        after: postgresql
        on_remove: skip
    health:
      command: /usr/local/sbin/postgresql-server check {{ vars.databases | map(attribute="name") | join(" ") }}
      timeout: 5m

  client:
    description: gets a file with the login of each role that admits its group
    needs: [server]
    let:
      own: "{{ let.logins | selectattr('from', 'contains', group.name) | list }}"
    packages: [postgresql-client]
    files:
      "/etc/postgresql-client/{{ item.name }}.env":
        template: login.env.j2
        each: "{{ let.own or fail('no database or role admits `' ~ group.name ~ '`; add the group to a `from` under `vars` of the whole cluster') }}"
        mode: "0600"
        needed_by_data: false
      /usr/local/sbin/postgresql-await: { source: await.sh, mode: "0755" }
    ensure:
      postgresql-logins:
        test: /usr/local/sbin/postgresql-await known
        command: /usr/local/sbin/postgresql-await accepted
        undo: rm -rf /var/lib/postgresql-client

test:
  cluster:
    vars:
      databases: [{ name: shop, from: [app], extensions: [pg_trgm] }, { name: wiki }]
      roles: [{ name: reports, database: shop, from: [app] }]
    groups:
      # PostgreSQL recommends these two. Other software may use them, so their timers outlast the recipe.
      db: { recipe: postgresql/server, image: debian-12, packages: [logrotate, sysstat] }
      app: { recipe: postgresql/client, image: debian-12, count: 2..3 }
  write:
    on: app-1
    command: |
      set -a; . /etc/postgresql-client/shop.env
      psql -c "CREATE TABLE IF NOT EXISTS t (v text); INSERT INTO t VALUES ('stored')"
  verify:
    - on: "@app"
      command: |
        set -a; . /etc/postgresql-client/shop.env
        psql -Atc "SELECT v FROM t WHERE v % 'stored'" | grep -x stored
        psql wiki -c '' 2>&1 | grep 'no pg_hba.conf entry'
        PGSSLMODE=disable PGCHANNELBINDING=disable psql -c '' 2>&1 | grep 'no pg_hba.conf entry'
  load:
    on: app-1
    command: set -a; . /etc/postgresql-client/shop.env; psql -c "INSERT INTO t VALUES ('load')"
  backup:
    write:
      on: app-1
      command: |
        set -a; . /etc/postgresql-client/shop.env
        psql -c 'CREATE TABLE debit AS SELECT 0 AS amount; CREATE TABLE credit AS SELECT 0 AS amount'
    load:
      on: app-1
      command: |
        set -a; . /etc/postgresql-client/shop.env
        for _ in $(seq 50); do echo 'BEGIN; UPDATE debit SET amount = amount - 1; UPDATE credit SET amount = amount + 1; COMMIT;'; done |
          psql -v ON_ERROR_STOP=1
    verify:
      on: app-2
      command: |
        set -a; . /etc/postgresql-client/reports.env
        psql -Atc 'SELECT debit.amount + credit.amount FROM debit, credit' | grep -x 0
        psql -c 'DELETE FROM debit' 2>&1 | grep 'permission denied'
        psql -c 'TABLE pg_authid' 2>&1 | grep 'permission denied'
    change:
      on: app-1
      command: set -a; . /etc/postgresql-client/shop.env; psql -c 'DROP TABLE t; UPDATE debit SET amount = 7'
  edits:
    - vars: { roles: [{ name: clerk, database: shop, access: write, from: [app] }] }
      verify:
        - { on: app-1, command: "set -a; . /etc/postgresql-client/clerk.env; psql -c \"INSERT INTO t VALUES ('clerk')\"" }
        - { on: db-1, command: "runuser -u postgres -- psql -Atc \"SELECT rolcanlogin FROM pg_roles WHERE rolname = 'reports'\" | grep -x f" }
      undone: { on: app-1, command: test ! -e /etc/postgresql-client/clerk.env }
    - vars: { settings: { max_connections: 55, jit: false } }
      interrupts: true # the server restarts
      verify: { on: db-1, command: "runuser -u postgres -- psql -Atc 'SHOW max_connections' | grep -x 55" }
    - { vars: { settings: { max_connections: many } }, refused: max_connections }
  removed: { on: db-1, command: "ls /var/lib/postgresql/*/main/PG_VERSION" }
  loses_data: [db]
  foreign_write: { on: db-1, command: "systemctl start postgresql; runuser -u postgres -- createdb billing" }
  foreign_verify: { on: db-1, command: "runuser -u postgres -- psql billing -c ''" }
