{{- define "raftmq.namesrv.container" -}}
args: [mqnamesrv, -c, /etc/raftmq/namesrv.conf]
{{- /*
Internal Services name the port `remoting`, and external ones its number. So each reaches both old
and new pods while internalRoutes changes.
*/}}
ports:
  - {name: remoting, containerPort: {{ empty .Values.external.internalRoutes | ternary 9876 9877 }}}
  - {name: metrics, containerPort: 5556}
{{- if .Values.external.internalRoutes }}
# Stops the rollout if the image is too old to open this port.
startupProbe:
  tcpSocket: {port: remoting}
  periodSeconds: 2
  failureThreshold: 30
{{- end }}
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  initialDelaySeconds: {{ int .Values.namesrv.config.waitSecondsForService }}
  periodSeconds: 2
  timeoutSeconds: 2
{{- end }}

{{- $name := printf "%s-namesrv" .Release.Name }}
{{- /* The KV config binds each broker name to its commit log, so it has to be on the volume. */}}
{{- $config := dict "kvConfigPath" "/var/lib/raftmq/namesrv/kvConfig.json" }}
{{- if .Values.external.internalRoutes }}
{{- $_ := set $config "alternateListenPort" 9877 }}
{{- end }}
{{- $security := include "raftmq.security" (dict "root" . "component" "namesrv") | fromYaml }}
{{- $config = merge $config $security.config .Values.namesrv.config }}
{{- $files := dict "namesrv.conf" (include "raftmq.properties" $config) }}
{{- $set := dict "root" . "name" $name "component" "namesrv" "files" $files "metricsPort" 5556 }}
{{- $_ := set $set "security" $security }}
{{- include "raftmq.statefulSet" (set $set "container" (include "raftmq.namesrv.container" .)) }}

{{- $ports := dict "remoting" 9876 }}
{{- $all := dict "root" . "name" $name "ports" $ports "balanced" true }}
{{- $_ := set $all "selector" (dict "raftmq/statefulset" $name) }}
{{- include "raftmq.service" (set $all "internal" true) }}
{{- if eq .Values.external.type "NodePort" }}
{{- $_ := set $all "ports" (dict "remoting" .Values.external.namesrvNodePort) }}
{{- end }}
{{- if ne .Values.external.type "None" }}
{{- $_ := set $all "targetPort" 9876 }}
{{- include "raftmq.service" (set $all "internal" false) }}
{{- end }}

{{- if (default dict .Values.nodeProxy).image }}
{{- $ports = dict "remoting" 9876 "metrics" 5556 }}
{{- end }}
{{- range $i := until 3 }}
{{- $pod := printf "%s-%d" $name $i }}
{{- $one := dict "root" $ "name" $pod "ports" $ports "internal" true "unready" true }}
{{- $_ := set $one "selector" (dict "statefulset.kubernetes.io/pod-name" $pod) }}
{{- include "raftmq.service" $one }}
{{- if (include "raftmq.region" $ | fromYaml).exposed }}
{{- include "raftmq.service" (set $one "internal" false) }}
{{- end }}
{{- end }}
