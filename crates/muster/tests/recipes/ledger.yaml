name: ledger
data:
  rows:
    paths: /srv/ledger
    save: cp /srv/ledger/rows "$MUSTER_BACKUP_FOLDER"
    load: cp "$MUSTER_BACKUP_FOLDER/rows" /srv/ledger
    verify: grep -x stored "$MUSTER_BACKUP_FOLDER/rows"
cloud_init: { runcmd: ["mkdir -p /srv/ledger; touch /srv/ledger/rows"] }
test:
  cluster: { groups: { book: { recipe: ledger, image: debian-12 } } }
  write: { on: book-1, command: echo stored > /srv/ledger/rows }
  verify: { on: book-1, command: grep -x stored /srv/ledger/rows, timeout: 3s }
  backup:
    verify: { on: book-1, command: "! grep -x later /srv/ledger/rows", timeout: 3s }
    change: { on: book-1, command: echo later >> /srv/ledger/rows }
