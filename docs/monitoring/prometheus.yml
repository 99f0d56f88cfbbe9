# Scrapes the nodes of `regatta dev --sites 2`. The nodes in docs/tutorials/quickstart.md use the same ports.
global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: regatta
    # With TLS and access rules:
    # scheme: https
    # tls_config: { ca_file: ca.crt }
    # authorization: { credentials_file: regatta.token }
    static_configs:
      # The alerts and dashboards require the `site` label.
      - targets: ["127.0.0.1:8446", "127.0.0.1:8456", "127.0.0.1:8466"]
        labels: { site: leader }
      - targets: ["127.0.0.1:8546"]
        labels: { site: follower }
