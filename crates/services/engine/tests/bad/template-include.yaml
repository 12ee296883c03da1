cluster: demo
groups:
  web:
    files:
      /etc/a: "{% include 'header.j2' %}"
