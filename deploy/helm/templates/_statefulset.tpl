{{/*
Three pods with their config files, volumes and disruption budget. Arguments: root; name; component
(broker or namesrv); files (of the ConfigMap); container (YAML: args, ports and probes);
metricsPort; security (see raftmq.security); token (whether the pods use the API server).
*/}}
{{- define "raftmq.statefulSet" }}
{{- $root := .root }}
{{- $values := get $root.Values .component }}
{{- $selector := dict "raftmq/statefulset" .name }}
{{- $annotations := dict "checksum/config" (toJson .files | sha256sum) }}
{{- if not $root.Values.metrics.podMonitor }}
{{- $_ := set $annotations "prometheus.io/scrape" "true" }}
{{- $_ := set $annotations "prometheus.io/port" (toString .metricsPort) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name }}
  labels: {{- include "raftmq.labels" $root | nindent 4 }}
data: {{- toYaml .files | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  labels: {{- include "raftmq.labels" $root | nindent 4 }}
spec:
  minAvailable: 2
  selector:
    matchLabels: {{ toJson $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .name }}
  labels:
    {{- include "raftmq.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with .security.config.raftTlsMode }}
    raftmq/raft-tls-mode: {{ . }}
    {{- end }}
    {{- $region := include "raftmq.region" $root | fromYaml }}
    {{- if $region.peer }}
    raftmq/region: {{ toJson $region.name }}
    raftmq/first-member: n{{ $region.first }}
    {{- end }}
spec:
  replicas: 3
  serviceName: {{ .name }}
  # A member is not ready without the others, so an ordered start would never finish. Updates still
  # replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels:
        {{- include "raftmq.labels" $root | nindent 8 }}
        app.kubernetes.io/component: {{ .component }}
        raftmq/statefulset: {{ .name }}
      annotations: {{ merge $annotations (default dict $values.podAnnotations) | toJson }}
    spec:
      {{- include "raftmq.podSettings" (dict "Values" $root.Values "token" .token) | nindent 6 }}
      {{- with or .security.account (and .token .name) }}
      serviceAccountName: {{ toJson . }}
      {{- end }}
      # The preStop hook, shutdownForwardMs (31 s) and a margin.
      terminationGracePeriodSeconds: 60
      {{- with $values.priorityClassName }}
      priorityClassName: {{ toJson . }}
      {{- end }}
      nodeSelector: {{ toJson $values.nodeSelector }}
      tolerations: {{ toJson $values.tolerations }}
      topologySpreadConstraints:
        {{- $keys := dict "nodes" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" }}
        {{- range $domain, $key := $keys }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          labelSelector:
            matchLabels: {{ toJson $selector }}
          {{- if eq (get $root.Values.spread $domain) "required" }}
          whenUnsatisfiable: DoNotSchedule
          minDomains: 3
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
        {{- end }}
      containers:
        - name: {{ .component }}
          {{- include "raftmq.image" $root | nindent 10 }}
          {{- .container | nindent 10 }}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Services must stop sending new connections here before the process closes its ports.
            preStop:
              exec: {command: [sleep, "5"]}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESRV_ADDR
              value: {{ include "raftmq.nameservers" $root | quote }}
            {{- with include "raftmq.security.env" .security }}
            {{- trim . | nindent 12 }}
            {{- end }}
            {{- range $values.env }}
            - {{ toJson . }}
            {{- end }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/raftmq, readOnly: true}
            - {name: data, mountPath: /var/lib/raftmq}
            {{- if .security.files }}
            {{- include "raftmq.security.mounts" .security | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ .name }}}
        {{- if .security.files }}
        {{- include "raftmq.security.volumes" .security | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {{- include "raftmq.labels" $root | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ toJson . }}
        {{- end }}
        resources:
          requests: {storage: {{ toJson $values.storage.size }}}
{{- end }}
