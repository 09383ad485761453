{{- /* Rejects what the schema cannot express. Renders nothing. */}}

{{- /* Keys are matched as the binaries read them: in any letter case, and with their aliases. */}}
{{- define "raftmq.checkConfig" }}
{{- $reserved := list "broker(Name|ClusterName|IP1?)" "raftJoin" "storePath.*" "kvConfigPath"
  "(enable)?dLed?ger(Group|Peers|SelfId|CommitLog)" "(listen|advertised|metricsPromExporter)Port"
  "leaderEndpoint(GrpcPort)?" "grpcServerPort" "namesrvAddr" "metricsExporterType" }}
{{- range $key, $_ := .config }}
{{- if regexMatch (printf "(?i)^(%s)$" (join "|" $reserved)) $key }}
{{- fail (printf "%s.%s is not allowed: the chart manages identity, ports and paths" $.path $key) }}
{{- end }}
{{- if and (eq (lower $key) "raftvotedespiteloss") (not $.member) }}
{{- fail (printf "%s.%s can lose messages: set it only in groups[].memberConfig" $.path $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- include "raftmq.checkConfig" (dict "path" "broker.config" "config" .Values.broker.config) }}
{{- include "raftmq.checkConfig" (dict "path" "namesrv.config" "config" .Values.namesrv.config) }}

{{- $external := .Values.external }}
{{- if and (eq $external.type "NodePort") (not $external.host) }}
{{- fail "external.type=NodePort needs external.host, where clients reach the nodes" }}
{{- end }}
{{- if and (eq $external.type "LoadBalancer") (not $external.domain) }}
{{- fail "external.type=LoadBalancer needs external.domain, the DNS domain of the load balancers" }}
{{- end }}
{{- if and (eq $external.type "NodePort") $external.sourceRanges }}
{{- fail "external.sourceRanges has no effect on a NodePort: use a firewall or a LoadBalancer" }}
{{- end }}

{{- $sets := list (printf "%s-namesrv" .Release.Name) }}
{{- $nodePorts := list (int $external.namesrvNodePort) (include "raftmq.grpcNodePort" $ | int) }}
{{- if and (eq $external.type "NodePort") (eq (first $nodePorts) (last $nodePorts)) }}
{{- fail (printf "external.grpcNodePort: port %d is in use by the nameservers" (last $nodePorts)) }}
{{- end }}
{{- range $i, $group := .Values.groups }}
{{- $sets = append $sets (printf "%s-%s" $.Release.Name $group.name) }}
{{- $path := printf "groups[%d]" $i }}
{{- include "raftmq.checkConfig" (dict "path" (print $path ".config") "config" $group.config) }}
{{- range $id, $config := $group.memberConfig }}
{{- $path := printf "%s.memberConfig.%s" $path $id }}
{{- include "raftmq.checkConfig" (dict "path" $path "config" $config "member" true) }}
{{- end }}
{{- if eq $external.type "NodePort" }}
{{- $base := required (print "external.type=NodePort needs " $path ".nodePort") $group.nodePort }}
{{- range untilStep (sub $base 2 | int) (add $base 10 | int) 1 }}
{{- if has . $nodePorts }}
{{- fail (printf "%s: port %d is in use; a group needs nodePort - 2 to nodePort + 9" $path .) }}
{{- end }}
{{- $nodePorts = append $nodePorts . }}
{{- end }}
{{- end }}
{{- end }}

{{- $services := list (print .Release.Name "-grpc") (print .Release.Name "-grpc-external") }}
{{- range $set := $sets }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $set) }}
{{- fail (printf "%q must be a letter and at most 51 more letters, digits or hyphens" $set) }}
{{- end }}
{{- range list "" "-0" "-1" "-2" "-external" "-0-external" "-1-external" "-2-external" }}
{{- if has (print $set .) $services }}
{{- fail (printf "two Services would be named %s%s: choose another group name" $set .) }}
{{- end }}
{{- $services = append $services (print $set .) }}
{{- end }}
{{- end }}

{{- /* `lookup` finds nothing in `helm template`, so the remaining checks need `helm upgrade`. */}}
{{- if .Release.IsUpgrade }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $name := .metadata.name }}
{{- $labels := default dict .metadata.labels }}
{{- if and (eq (get $labels "app.kubernetes.io/name") "raftmq")
  (eq (get $labels "app.kubernetes.io/instance") $.Release.Name)
  (eq (get $labels "app.kubernetes.io/component") "broker") }}
{{- if not (has $name $sets) }}
{{- fail (printf "%s is missing from groups, so its messages would become unreachable. To remove it, drain it and run: kubectl -n %s delete statefulset %s" $name $.Release.Namespace $name) }}
{{- end }}
{{- /* An update replaces pod 2 first, whatever the state of the other two. */}}
{{- $first := lookup "v1" "Pod" $.Release.Namespace (print $name "-2") }}
{{- $ready := int (dig "status" "readyReplicas" 0 .) }}
{{- range dig "status" "conditions" list $first }}
{{- if and (eq .type "Ready") (eq .status "True")
  (lt $ready 3) (not $.Values.allowDegradedUpgrade) }}
{{- fail (printf "%s has %d of 3 members ready, and restarting another one stops the group. Wait for the member, or set allowDegradedUpgrade=true" $name $ready) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
