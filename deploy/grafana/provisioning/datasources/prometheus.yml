apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    url: http://prometheus:9090
    isDefault: true
    jsonData:
      # Must match Prometheus's scrape_interval. Rates are computed over four intervals.
      timeInterval: 15s
