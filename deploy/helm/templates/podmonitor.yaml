{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- $labels := include "raftmq.labels" . | fromYaml }}
    {{- merge $labels .Values.metrics.podMonitorLabels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "raftmq.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # The job name that deploy/observability/alerts.yml expects.
        - {targetLabel: job, replacement: raftmq}
        # Keeps equally named groups of two releases apart in the alerts.
        - {targetLabel: release, replacement: {{ .Release.Name | quote }}}
        # A pod keeps its name, but not its address.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
