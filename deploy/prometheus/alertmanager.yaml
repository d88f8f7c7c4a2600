# Alertmanager sends each alert of alerts.yaml to the Slack channel of the service's owner.
# The steps are in docs/operations/monitoring.md. Each team needs one route and one receiver.
route:
  # For the registry's own alerts, and for services whose owner has no route.
  receiver: platform
  # Each service gets its own message. Replicas with the same problem share one.
  group_by: [job, alertname, service_name]
  group_wait: 10s
  group_interval: 1m
  repeat_interval: 4h
  routes:
    - matchers: ['owner="payments"']
      receiver: payments
    - matchers: ['owner="search"']
      receiver: search

receivers:
  - name: platform
    slack_configs:
      # The file holds the URL of the channel's webhook. Anyone who knows that URL can post there.
      - api_url_file: /etc/alertmanager/platform.url
        <<: &message
          send_resolved: true
          # Any program that registers can choose an owner and a runbook. So Slack must not format the title or the
          # text, and both escape &, < and >. Otherwise <!channel> would notify everyone.
          mrkdwn_in: [pretext]
          link_names: false
          title: &title >-
            {{ printf "%s: %s %s" (title .Status) .GroupLabels.alertname (or .GroupLabels.service_name .GroupLabels.job)
            | reReplaceAll "&" "&amp;" | reReplaceAll "<" "&lt;" | reReplaceAll ">" "&gt;" }}
          fallback: *title
          # Resolved alerts are left out, as their annotations still describe the problem. "Resolved" does not prove a
          # recovery: an alert also ends when its service is dismissed, or when Prometheus is down for some minutes.
          text: |-
            {{ range .Alerts.Firing }}
              {{- $text := .Annotations.summary }}
              {{- with .Annotations.try }}{{ $text = print $text "\nTry: " . }}{{ end }}
              {{- with .Labels.owner }}{{ $text = print $text "\nOwner: " . }}{{ end }}
              {{- with or .Annotations.runbook_url .Annotations.service_runbook }}{{ $text = print $text "\nRunbook: " . }}{{ end }}
              {{- with .Annotations.runbook }}{{ $text = print $text "\nManual: `registry docs " . "`" }}{{ end }}
              {{- with .Labels.job }}{{ $text = print $text "\nPrometheus job: " . }}{{ end }}
              {{- $text | reReplaceAll "&" "&amp;" | reReplaceAll "<" "&lt;" | reReplaceAll ">" "&gt;" }}
            {{ else -}}
              Prometheus no longer reports this alert.
              {{- if .GroupLabels.service_name }} `registry services` shows whether the service is back.{{ end }}
            {{- end }}
  - name: payments
    slack_configs:
      - api_url_file: /etc/alertmanager/payments.url
        <<: *message
  - name: search
    slack_configs:
      - api_url_file: /etc/alertmanager/search.url
        <<: *message
