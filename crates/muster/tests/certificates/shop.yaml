cluster: shop
healing: false
groups:
  web:
    count: 2
    cloud_init:
      users: [{ name: shop }]
      runcmd: ["test $(stat -Lc %U /etc/shop/tls/key.pem) = shop"]
    certificates:
      www: { ca: lab, path: /etc/shop/tls, names: ["{{ node.name }}.lab.example", "{{ node.address }}"], owner: shop, reload: "test ! -e /etc/broken && echo >> /etc/reloads" }
  client:
    certificates:
      lab: { ca: lab, type: trust, path: /etc/trust }
