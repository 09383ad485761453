{{- /* Arguments: root; name; label (whose value is the name); rules (pairs of sources and ports). */}}
{{- define "raftmq.networkPolicy" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .name }}
  labels: {{- include "raftmq.labels" .root | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ dict .label .name | toJson }}
  policyTypes: [Ingress]
  ingress:
    {{- range .rules }}
    - from: {{ first . | toJson }}
      ports:
        {{- range rest . }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
{{- end }}

{{- $values := default dict .Values.networkPolicy }}
{{- if $values.enabled }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "raftmq.labels" . | fromYaml)) }}
{{- /* As in a NetworkPolicy itself, an empty list admits everyone. */}}
{{- $clients := and $values.clients (append $values.clients $release) }}
{{- $metrics := and $values.metrics (append $values.metrics $release) }}

{{- $policy := dict "root" . "label" "raftmq/statefulset" "name" (print .Release.Name "-namesrv") }}
{{- $rules := list (list $clients 9876 9877) (list $metrics 5556) }}
{{- include "raftmq.networkPolicy" (set $policy "rules" $rules) }}

{{- range .Values.groups }}
{{- $_ := set $policy "name" (print $.Release.Name "-" .name) }}
{{- $group := dict "podSelector" (dict "matchLabels" (dict $policy.label $policy.name)) }}
{{- $members := append (default list $values.raft) $group }}
{{- $rules := list (list $clients 10911 10909 8081) (list $metrics 5557) (list $members 40911) }}
{{- include "raftmq.networkPolicy" (set $policy "rules" $rules) }}
{{- end }}

{{- /* These two pass requests on, so only clients may reach them, on any port. */}}
{{- $policy = dict "root" . "rules" (list (list $clients)) }}
{{- if (default dict .Values.nodeProxy).image }}
{{- $_ := set $policy "name" (print .Release.Name "-node-proxy") }}
{{- include "raftmq.networkPolicy" (set $policy "label" "raftmq/daemonset") }}
{{- end }}
{{- if (default dict .Values.console).enabled }}
{{- $_ := set $policy "name" (print .Release.Name "-console") }}
{{- include "raftmq.networkPolicy" (set $policy "label" "raftmq/deployment") }}
{{- end }}
{{- end }}
