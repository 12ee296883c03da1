# The intranet of a small institute, on existing hosts with Debian 12: web sites, an application with its database, and backups.
#
# software.yaml says where the application and the vendor's software come from, and vendor.asc is the vendor's key. To try
# the example, let publish.sh write these two and database-password.
cluster: intranet
include: [software.yaml]

secrets:
  database: file:database-password

vars:
  domain: institute.example
  contact: "it@{{ vars.domain }}"
  database_url: "postgresql://booking:{{ secrets.database | urlencode(safe='') }}@127.0.0.1/booking"
  sites:
    - { name: www, title: The institute }
    - { name: biology, title: Biology }
    - { name: chemistry, title: Chemistry }
    - { name: geology, title: Geology }
    - { name: physics, title: Physics }
    - { name: statistics, title: Statistics }
    - { name: library, title: Library }
    - { name: seminars, title: Seminars }
    - { name: teaching, title: Teaching }
    - { name: workshop, title: Workshop }
    - { name: safety, title: Safety }
    - { name: canteen, title: Canteen }
    - { name: help, title: Help desk }
    - { name: booking, title: Room booking, port: 8700 }

all:
  packages: [curl, git]
  files:
    /etc/motd: "{{ node.host }}, {{ node.facts.system }} {{ node.facts.version }}. Questions go to {{ vars.contact }}.\n"
    /etc/crontab: { mode: "0600" }
    /etc/ssh/sshd_config:
      lines:
        - { key: X11Forwarding, value: "no", separator: " " }
        - { key: ClientAliveInterval, value: 300, separator: " " }
      validate: sshd -t
    /etc/systemd/journald.conf:
      lines: [{ section: Journal, key: SystemMaxUse, value: 200M }]
    /etc/security/limits.conf:
      lines: ["* hard core 0"]
  units:
    # Where a socket starts sshd, that of Debian 12 does not survive a reload. A restart ends no session.
    ssh: { files: [/etc/ssh/sshd_config] }
    systemd-journald: { files: [/etc/systemd/journald.conf] }
    ctrl-alt-del.target: { state: masked }

groups:
  web:
    hosts: ["web[1-2]"]

    repositories:
      vendor: { source: "{{ vars.software }}/apt ./", key: vendor.asc }
    packages:
      - nginx
      - postgresql
      - python3-venv
      - "vendor-monitor={{ vars.version }}"
      - { url: "{{ vars.software }}/vendor-licence.deb", sha256: "{{ vars.licence_sha256 }}" }
      - { name: telnetd, absent: true }

    users:
      booking: { system: true, shell: /usr/sbin/nologin }
      editor: { gecos: Edits the web sites, groups: [www-data] }

    filesystems:
      /srv/cache: { device: tmpfs, type: tmpfs, options: "size=16m,mode=1777", pass: 0 }

    files:
      "/srv/sites/{{ item.name }}": { folder: true, owner: editor, each: "{{ vars.sites }}" }
      "/srv/sites/{{ item.name }}/uploads": { folder: true, owner: "editor:www-data", mode: "2750", each: "{{ vars.sites }}" }
      "/srv/sites/{{ item.name }}/index.html": { template: index.html.j2, each: "{{ vars.sites }}" }
      "/etc/nginx/sites-available/{{ item.name }}": { template: site.conf.j2, validate: nginx -t, each: "{{ vars.sites }}" }
      "/etc/nginx/sites-enabled/{{ item.name }}": { link: "../sites-available/{{ item.name }}", each: "{{ vars.sites }}" }
      /etc/nginx/conf.d/long-names.conf: "server_names_hash_bucket_size 64;\n"
      /srv/theme: { url: "{{ vars.software }}/theme.tar.gz", sha256: "{{ vars.theme_sha256 }}", unpack: { strip: 1 } }

      /opt/booking/source: { git: "{{ vars.software }}/booking.git", commit: "{{ vars.commit }}" }
      /opt/booking/python: { pip: [--no-index, "--find-links={{ vars.software }}/wheels/", "rooms=={{ vars.version }}"] }
      /etc/booking.env: { content: "DATABASE_URL={{ vars.database_url }}\n", mode: "0600" }

      /etc/postgresql/15/main/postgresql.conf:
        lines: [{ key: work_mem, value: 16MB }]
      /srv/dumps: { folder: true, owner: postgres, mode: "0700" }
      /etc/systemd/system: { source: units/ }

    # They have no `undo`, so the data stays if they leave the file.
    ensure:
      database-user:
        after: postgresql
        user: postgres
        env: { PGPASSWORD: "{{ secrets.database }}" }
        test: psql --host 127.0.0.1 --username booking postgres --command ''
        command: |
          psql --command 'set role booking' || createuser booking
          psql --set ON_ERROR_STOP=1 <<'END'
          \getenv password PGPASSWORD
          alter role booking password :'password';
          END
      database:
        after: postgresql
        user: postgres
        test: psql booking --command ''
        command: createdb --owner booking booking

    units:
      postgresql: { files: [/etc/postgresql], on_change: reload }
      booking: { files: [/opt/booking, /etc/booking.env] }
      booking-dump.timer:
      nginx: { files: [/etc/nginx], on_change: reload }

    health:
      command: "curl --fail --header 'Host: booking.{{ vars.domain }}' http://127.0.0.1/api/"

profiles:
  # With `--profile backups`, each host sends its data to a file server every night. Write your own server and password file.
  backups:
    secrets: { vault: "file:backup-password" }
    backup: { to: "sftp://nas.institute.example/intranet", password: vault, at: "03:00", keep: { daily: 14, monthly: 6 } }
    groups:
      web:
        files:
          /usr/local/sbin/postgresql-dump: { source: postgresql-dump.sh, mode: "0755" }
        data:
          sites: { paths: /srv/sites, units: nginx }
          # A copy of the files of a running database is not consistent.
          bookings:
            paths: /var/lib/postgresql
            units: [postgresql@15-main, booking]
            save: /usr/local/sbin/postgresql-dump save booking
            load: systemctl stop booking && /usr/local/sbin/postgresql-dump load booking && systemctl start booking
            verify: /usr/local/sbin/postgresql-dump verify booking
