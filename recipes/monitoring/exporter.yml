tls_server_config:
  cert_file: /etc/prometheus/tls/node.crt
  key_file: /etc/prometheus/tls/node.key
  client_ca_file: /etc/prometheus/tls/ca.crt
  client_auth_type: RequireAndVerifyClientCert
