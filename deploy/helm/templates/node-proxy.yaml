{{- /*
HAProxy on every node. A client's connection then ends on the client's own node, so it can be closed
when a member's node is lost. The checks are those of deploy/haproxy/haproxy.cfg.
*/}}
{{- define "raftmq.nodeProxy.config" -}}
{{- $domain := printf "%s.svc" .Release.Namespace -}}
global
    fd-hard-limit 131072
    nbthread 2

defaults
    mode tcp
    balance leastconn
    timeout connect 300ms
    retries 3
    option redispatch 1
    timeout client 150s
    timeout server 150s
    timeout check 400ms
    default-server check port 5557 inter 300ms fall 2 rise 2 on-marked-down shutdown-sessions

frontend health
    mode http
    bind {{ include "raftmq.nodeProxy.bind" . }}:8404
    monitor-uri /healthz

listen namesrv
    bind {{ include "raftmq.nodeProxy.bind" . }}:9876
    option httpchk GET /readyz
    # A restarted nameserver has no routes at first.
    default-server port 5556 inter 500ms rise {{ mul 2 (add1 .Values.namesrv.config.waitSecondsForService) }}
    {{- range until 3 }}
    server n{{ . }} {{ $.Release.Name }}-namesrv-{{ . }}.{{ $domain }}:9876
    {{- end }}
{{- range $i, $group := .Values.groups }}

listen group-{{ $group.name }}
    bind {{ include "raftmq.nodeProxy.bind" $ }}:{{ add 11000 $i }}
    option httpchk GET /availz
    {{- range until 3 }}
    server n{{ . }} {{ $.Release.Name }}-{{ $group.name }}-{{ . }}.{{ $domain }}:10911
    {{- end }}
{{- end }}

listen grpc
    bind {{ include "raftmq.nodeProxy.bind" . }}:8081
    {{- range $group := .Values.groups }}
    {{- range until 3 }}
    server {{ $group.name }}-{{ . }} {{ $.Release.Name }}-{{ $group.name }}-{{ . }}.{{ $domain }}:8081 no-check track group-{{ $group.name }}/n{{ . }}
    {{- end }}
    {{- end }}
{{ end }}

{{- /* That key already says whether this is an IPv6 cluster. */}}
{{- define "raftmq.nodeProxy.bind" -}}
{{ contains ":" (toString .Values.broker.config.metricsPromExporterHost) | ternary "::" "0.0.0.0" }}
{{- end }}

{{- /* The name of the port for one Service. Its number changes when a group is removed. */}}
{{- define "raftmq.nodeProxy.port" -}}
to-{{ sha256sum . | trunc 12 }}
{{- end }}

{{- $values := default dict .Values.nodeProxy }}
{{- if $values.image }}
{{- $name := print .Release.Name "-node-proxy" }}
{{- $config := include "raftmq.nodeProxy.config" . }}
{{- $ports := dict "namesrv" 9876 "grpc" 8081 }}
{{- range $i, $group := .Values.groups }}
{{- $_ := set $ports $group.name (add 11000 $i) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "raftmq.labels" . | nindent 4 }}
data: {{- dict "haproxy.cfg" $config | toYaml | nindent 2 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- include "raftmq.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {raftmq/daemonset: {{ $name }}}
  # A node without a ready proxy cannot reach the release.
  updateStrategy:
    rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}
  template:
    metadata:
      labels:
        {{- include "raftmq.labels" . | nindent 8 }}
        raftmq/daemonset: {{ $name }}
      annotations: {checksum/config: {{ sha256sum $config | quote }}}
    spec:
      {{- include "raftmq.podSettings" . | nindent 6 }}
      nodeSelector: {kubernetes.io/os: linux}
      {{- /* A release of an earlier chart that is upgraded with --reuse-values lacks both. */}}
      {{- $all := list (dict "operator" "Exists") }}
      tolerations: {{ hasKey $values "tolerations" | ternary $values.tolerations $all | toJson }}
      {{- with $values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- with $values.priorityClassName }}
      priorityClassName: {{ toJson . }}
      {{- end }}
      containers:
        - name: haproxy
          {{- $image := dict "image" $values.image "imagePullPolicy" .Values.imagePullPolicy }}
          {{- include "raftmq.image" (dict "Values" $image) | nindent 10 }}
          command: [haproxy, -W, -db, -f, /etc/raftmq/haproxy.cfg]
          resources: {{ toJson $values.resources }}
          ports:
            {{- range $service, $port := $ports }}
            - name: {{ include "raftmq.nodeProxy.port" (print $.Release.Name "-" $service) }}
              containerPort: {{ $port }}
            {{- end }}
          readinessProbe:
            httpGet: {path: /healthz, port: 8404}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: 8404}
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          volumeMounts:
            - {name: config, mountPath: /etc/raftmq, readOnly: true}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
{{- end }}
