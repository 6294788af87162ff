apiVersion: 1
providers:
  - name: hearth
    folder: Hearth
    type: file
    options:
      path: /var/lib/grafana/dashboards
