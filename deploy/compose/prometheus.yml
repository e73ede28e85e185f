global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - anser-alerts.yml

scrape_configs:
  - job_name: anser
    static_configs:
      - targets: ["n1:7401", "n2:7401", "n3:7401", "n4:7401", "n5:7401", "n6:7401"]
    relabel_configs:
      # Drop the port, so that alerts and dashboards show the node's name.
      - source_labels: [__address__]
        regex: "(.+):[0-9]+"
        target_label: instance
