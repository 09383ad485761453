{{- $security := include "raftmq.security" (dict "root" . "component" "test") | fromYaml -}}
# `helm test`: sends a message to each group and reads it back, at the advertised addresses.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  labels: {{- include "raftmq.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  {{- include "raftmq.podSettings" . | nindent 2 }}
  restartPolicy: Never
  nodeSelector: {{ toJson .Values.namesrv.nodeSelector }}
  tolerations: {{ toJson .Values.namesrv.tolerations }}
  {{- if $security.files }}
  volumes: {{- include "raftmq.security.volumes" $security | nindent 4 }}
  {{- end }}
  containers:
    - name: test
      {{- include "raftmq.image" . | nindent 6 }}
      resources: {{ toJson .Values.namesrv.resources }}
      env:
        - name: NAMESRV_ADDR
          value: {{ include "raftmq.nameservers" . | quote }}
        {{- with include "raftmq.security.env" $security }}
        {{- trim . | nindent 8 }}
        {{- end }}
      {{- if $security.files }}
      volumeMounts: {{- include "raftmq.security.mounts" $security | nindent 8 }}
      {{- end }}
      args:
        - bash
        - -c
        - |
          {{- .Files.Get "files/test.sh" | trim | nindent 10 }}
        - test
        - {{ toJson .Values.clusterName }}
        {{- range .Values.groups }}
        - {{ toJson .name }}
        {{- end }}
