# An example configuration for one cluster with credentials. To create the directory "prometheus" next to this file:
#   btrlog cert issue --client prometheus --ops monitor --out prometheus
# For a cluster without credentials, remove scheme and tls_config.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: btrlog
    scheme: https
    tls_config:
      ca_file: prometheus/ca.crt
      cert_file: prometheus/tls.crt
      key_file: prometheus/tls.key
    static_configs:
      - targets: ["10.0.0.1:4460", "10.0.0.2:4460", "10.0.0.3:4460"]

  # Only if you run Kafka gateways. The port is that of their flag --metrics.
  - job_name: kafka-gateways
    scheme: https
    tls_config:
      ca_file: prometheus/ca.crt
      cert_file: prometheus/tls.crt
      key_file: prometheus/tls.key
    static_configs:
      - targets: ["10.0.0.4:9093", "10.0.0.5:9093"]
