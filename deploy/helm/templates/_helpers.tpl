{{- define "raftmq.labels" -}}
app.kubernetes.io/name: raftmq
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "raftmq.image" -}}
image: {{ required "image is required: see docs/kubernetes.md" .Values.image | toJson }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The argument is the root, or has its Values and `token`. */}}
{{- define "raftmq.podSettings" -}}
automountServiceAccountToken: {{ not (empty .token) }}
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- end }}

{{/* Brokers and mqadmin must reach every nameserver, so they cannot use the common Service. */}}
{{- define "raftmq.nameservers" -}}
{{- range $i := until 3 -}}
{{ if $i }};{{ end }}{{ $.Release.Name }}-namesrv-{{ $i }}.{{ $.Release.Namespace }}.svc:9876
{{- end -}}
{{- with $peer := (include "raftmq.region" . | fromYaml).peer -}}
{{ range until 3 }};{{ $peer.release }}-namesrv-{{ . }}.{{ $peer.domain }}:9876{{ end }}
{{- end -}}
{{- end }}

{{/* external.host as it is written before a port. */}}
{{- define "raftmq.nodeHost" -}}
{{- $host := .Values.external.host -}}
{{ contains ":" $host | ternary (printf "[%s]" $host) $host }}
{{- end }}

{{/* With --reuse-values, a release of an earlier chart lacks this value. */}}
{{- define "raftmq.grpcNodePort" -}}
{{ default 30081 .Values.external.grpcNodePort | int }}
{{- end }}

{{/* A map as lines of a properties file. toJson keeps large numbers from becoming 1e+09. */}}
{{- define "raftmq.properties" -}}
{{- range $key, $value := . -}}
{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" }}
{{ end -}}
{{- end }}

{{/*
A Service. Arguments: root; name; selector; ports (by name); internal (true for the
ClusterIP Service); unready (whether it includes pods that are not ready); targetPort (by default
the name of each port); balanced (whether it selects several servers).
*/}}
{{- define "raftmq.service" }}
{{- $external := .root.Values.external }}
{{- $type := .internal | ternary "ClusterIP" $external.type }}
{{- $annotations := .internal | ternary dict (deepCopy $external.annotations) }}
{{- $selector := .selector }}
{{- $target := .targetPort }}
{{- /* The node proxy takes over the internal Services that choose among several servers. */}}
{{- $proxy := default dict .root.Values.nodeProxy }}
{{- $isProxied := and .internal .balanced $proxy.image (dig "inService" true $proxy) }}
{{- if $isProxied }}
{{- $selector = dict "raftmq/daemonset" (print .root.Release.Name "-node-proxy") }}
{{- $target = include "raftmq.nodeProxy.port" .name }}
{{- end }}
{{- if eq $type "LoadBalancer" }}
{{- $host := printf "%s.%s" .name $external.domain }}
{{- /* ExternalDNS reads the first prefix from v0.22 on, and the second before. */}}
{{- $_ := set $annotations "external-dns.kubernetes.io/hostname" $host }}
{{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" $host }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}{{ if not .internal }}-external{{ end }}
  labels: {{- include "raftmq.labels" .root | nindent 4 }}
  {{- with $annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $type }}
  selector: {{ toJson $selector }}
  {{- if $isProxied }}
  internalTrafficPolicy: Local
  {{- end }}
  {{- if .unready }}
  publishNotReadyAddresses: true
  {{- end }}
  {{- if and (not .internal) $external.trafficPolicy }}
  externalTrafficPolicy: {{ $external.trafficPolicy }}
  {{- end }}
  {{- if and (eq $type "LoadBalancer") $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  {{- end }}
  ports:
    {{- range $name, $port := .ports }}
    - name: {{ $name }}
      targetPort: {{ default $name $target }}
      port: {{ int $port }}
      {{- if eq $type "NodePort" }}
      nodePort: {{ int $port }}
      {{- end }}
    {{- end }}
{{- end }}
