{{- /* With --reuse-values, a release of an earlier chart lacks these values. */}}
{{- $console := default dict .Values.console }}
{{- if $console.enabled }}
{{- $security := include "raftmq.security" (dict "root" . "component" "console") | fromYaml }}
{{- $name := printf "%s-console" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "raftmq.labels" . | nindent 4 }}
spec:
  # Sessions and history are in its memory.
  replicas: 1
  selector:
    matchLabels: {raftmq/deployment: {{ toJson $name }}}
  template:
    metadata:
      labels:
        {{- include "raftmq.labels" . | nindent 8 }}
        raftmq/deployment: {{ toJson $name }}
    spec:
      {{- include "raftmq.podSettings" . | nindent 6 }}
      nodeSelector: {{ toJson .Values.namesrv.nodeSelector }}
      tolerations: {{ toJson .Values.namesrv.tolerations }}
      {{- if $security.files }}
      volumes: {{- include "raftmq.security.volumes" $security | nindent 8 }}
      {{- end }}
      containers:
        - name: console
          {{- include "raftmq.image" . | nindent 10 }}
          resources: {{ toJson $console.resources }}
          args:
            - raftmq
            - console
            {{- if $console.readOnly }}
            - --read-only
            {{- end }}
            {{- if $console.hosts }}
            - --bind=0.0.0.0
            {{- end }}
            {{- range $console.hosts }}
            - {{ print "--host=" . | toJson }}
            {{- end }}
          ports:
            - {name: http, containerPort: 8080}
          env:
            - name: NAMESRV_ADDR
              value: {{ include "raftmq.nameservers" . | quote }}
            {{- with include "raftmq.security.env" $security }}
            {{- trim . | nindent 12 }}
            {{- end }}
          {{- if $security.files }}
          volumeMounts: {{- include "raftmq.security.mounts" $security | nindent 12 }}
          {{- end }}
{{- if $console.hosts }}
{{- $service := dict "root" . "name" $name "ports" (dict "http" 8080) "internal" true }}
{{- include "raftmq.service" (set $service "selector" (dict "raftmq/deployment" $name)) }}
{{- end }}
{{- end }}
