# For Prometheus on a host of its own. Put in your host names; docs/metrics.md tells how the programs let it in.
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: [alerts.yml]
alerting:
  alertmanagers: [{static_configs: [{targets: ["localhost:9093"]}]}]
scrape_configs:
  - job_name: metasrv
    scheme: https
    tls_config: &cluster {cert_file: tls/prometheus.pem, key_file: tls/prometheus.key, ca_file: tls/authority.pem}
    static_configs: [{targets: ["s1.example.net:4101", "s2.example.net:4101", "s3.example.net:4101"]}]
  - job_name: datanode
    scheme: https
    tls_config: *cluster
    static_configs: [{targets: ["s1.example.net:4102", "s2.example.net:4102"]}]
  # Take this job out where objects are kept in a bucket.
  - job_name: sitestore
    scheme: https
    tls_config: *cluster
    static_configs: [{targets: ["s1.example.net:4103", "s2.example.net:4103", "s3.example.net:4103"]}]
  # Where clients of other machines use the frontends. Prometheus is one of them, with a name and a password:
  # - job_name: frontend
  #   scheme: https
  #   basic_auth: {username: prometheus, password_file: frontend.password}
  #   static_configs: [{targets: ["s1.example.net:4000", "s2.example.net:4000"]}]
