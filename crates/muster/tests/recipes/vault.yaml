cluster: vault
groups:
  head: { recipe: vault/head }
  guest: { recipe: vault/guest, count: 2..4 }
