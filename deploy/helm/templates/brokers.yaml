{{- define "raftmq.broker.container" -}}
{{ $hold := empty .peer | ternary "" "bash, /etc/raftmq/hold.sh, " -}}
{{ if .credentials -}}
args: [{{ $hold }}bash, /etc/raftmq/start.sh]
{{- else -}}
args: [{{ $hold }}mqbroker, -c, /etc/raftmq/$(POD_NAME).conf]
{{- end }}
ports:
  - {name: remoting, containerPort: 10911}
  - {name: fast, containerPort: 10909}
  - {name: grpc, containerPort: 8081}
  - {name: raft, containerPort: 40911}
  - {name: metrics, containerPort: 5557}
# Holds a rolling update until this member has caught up. It has no practical time limit: seeding
# can take hours, and a restart does not help a member that waits for the others.
startupProbe:
  exec: {command: [bash, /etc/raftmq/caught-up.sh]}
  periodSeconds: 2
  timeoutSeconds: 15
  failureThreshold: 1000000
# The Services are load balancers. With /readyz, a fault of the whole group would empty them, and cut
# consumers off from reads. A pod has one group, so the check need not name it.
readinessProbe:
  {{- if .peer }}
  # Only a standby passes /readyz without /availz. Either region may be the standby.
  exec: {command: [sh, -c, "healthy.sh 5557 /availz || healthy.sh 5557 /readyz"]}
  {{- else }}
  httpGet: {path: /availz, port: metrics}
  {{- end }}
  periodSeconds: 1
  timeoutSeconds: {{ empty .peer | ternary 1 3 }}
  failureThreshold: 2
{{- end }}

{{- $security := include "raftmq.security" (dict "root" $ "component" "broker") | fromYaml }}
{{- $external := .Values.external }}
{{- $byNode := eq $external.type "NodePort" }}
{{- $withdraws := (default dict .Values.withdrawal).enabled }}
{{- $region := include "raftmq.region" $ | fromYaml }}
{{- $domain := default (printf "%s.svc" .Release.Namespace) $region.domain }}
{{- if eq $external.type "LoadBalancer" }}
{{- $domain = $external.domain }}
{{- end }}

{{- /* Any member serves gRPC for all groups, so one Service selects them all. */}}
{{- $brokers := include "raftmq.labels" $ | fromYaml }}
{{- $_ := set $brokers "app.kubernetes.io/component" "broker" }}
{{- $grpc := dict "root" $ "name" (print .Release.Name "-grpc") "selector" $brokers }}
{{- $_ := set $grpc "balanced" true }}
{{- $_ := set $grpc "ports" (dict "grpc" 8081) }}
{{- include "raftmq.service" (set $grpc "internal" true) }}
{{- if $byNode }}
{{- $_ := set $grpc "ports" (dict "grpc" (include "raftmq.grpcNodePort" $)) }}
{{- end }}
{{- if ne $external.type "None" }}
{{- include "raftmq.service" (set $grpc "internal" false) }}
{{- end }}

{{- range $group := .Values.groups }}
{{- $name := printf "%s-%s" $.Release.Name $group.name }}

{{- /* The leader endpoint: a Service over all ready members, which forward to their leader. */}}
{{- $all := dict "root" $ "name" $name "selector" (dict "raftmq/statefulset" $name) }}
{{- $_ := set $all "balanced" true }}
{{- $_ := set $all "ports" (dict "remoting" 10900 "fast" 10898) }}
{{- include "raftmq.service" (set $all "internal" true) }}
{{- $endpoint := printf "%s.%s:10900" $name $domain }}
{{- if $byNode }}
{{- $endpoint = printf "%s:%d" (include "raftmq.nodeHost" $) (int $group.nodePort) }}
{{- $_ := set $all "ports" (dict "remoting" $group.nodePort "fast" (sub $group.nodePort 2)) }}
{{- end }}
{{- if ne $external.type "None" }}
{{- include "raftmq.service" (set $all "internal" false) }}
{{- end }}

{{- $peers := list }}
{{- $pods := list }}
{{- range $i := until 3 }}
{{- $id := add $region.first $i }}
{{- $pods = append $pods (printf "n%d-%s-%d" $id $name $i) }}
{{- $peers = append $peers (printf "n%d-%s-%d.%s.svc:40911" $id $name $i $.Release.Namespace) }}
{{- end }}
{{- $regional := dict }}
{{- with $region.name }}
{{- $_ := set $regional "regionId" . }}
{{- end }}
{{- /* The founding region joins too: with empty volumes, it must not form a second group. */}}
{{- with $peer := and (not $group.bootstrap) $region.peer }}
{{- $_ := set $regional "raftJoin" true }}
{{- range $i := until 3 }}
{{- $host := printf "%s-%s-%d.%s" $peer.release $group.name $i $peer.domain }}
{{- $peers = append $peers (printf "n%d-%s:40911" (add $peer.first $i) $host) }}
{{- end }}
{{- end }}

{{- $files := dict "caught-up.sh" ($.Files.Get "files/caught-up.sh") }}
{{- if $region.peer }}
{{- /* A standby is a learner. A change to the file itself would restart every release's pods. */}}
{{- $_ := get $files "caught-up.sh" | replace "leader|voter" "leader|voter|learner"
  | replace "${POD_NAME##*-}" (printf "$((${POD_NAME##*-} + %v))" $region.first)
  | set $files "caught-up.sh" }}
{{- $_ := set $files "hold.sh" ($.Files.Get "files/hold.sh") }}
{{- end }}
{{- if $security.credentials }}
{{- $_ := set $files "start.sh" ($.Files.Get "files/start.sh") }}
{{- end }}
{{- range $i := until 3 }}
{{- $pod := printf "%s-%d" $name $i }}
{{- $id := printf "n%d" (add $region.first $i) }}
{{- $own := dict
  "brokerClusterName" $.Values.clusterName
  "brokerName" $group.name
  "brokerIP1" (printf "%s.%s" $pod $domain)
  "leaderEndpoint" $endpoint
  "storePathRootDir" "/var/lib/raftmq/store"
  "enableDLegerCommitLog" true
  "dLegerGroup" $group.name
  "dLegerPeers" (join ";" $peers)
  "dLegerSelfId" $id }}
{{- if $withdraws }}
{{- $_ := set $own "kubernetesPods" (join ";" $pods) }}
{{- end }}
{{- /* The external addresses stay the main ones: both sides reach those in message IDs. */}}
{{- if $external.internalRoutes }}
{{- $_ := set $own "alternateAddress" (printf "%s.%s.svc:10911" $pod $.Release.Namespace) }}
{{- $_ := set $own "alternateLeaderEndpoint" (printf "%s.%s.svc:10900" $name $.Release.Namespace) }}
{{- end }}

{{- /* A member's own address outlives its pod: peers and message IDs never hold a stale one. */}}
{{- $one := dict "root" $ "name" $pod "unready" true }}
{{- $_ := set $one "selector" (dict "statefulset.kubernetes.io/pod-name" $pod) }}
{{- $_ := set $one "ports" (dict "remoting" 10911 "fast" 10909 "raft" 40911) }}
{{- if (default dict $.Values.nodeProxy).image }}
{{- $_ := merge $one.ports (dict "grpc" 8081 "metrics" 5557) }}
{{- end }}
{{- include "raftmq.service" (set $one "internal" true) }}
{{- $port := 10911 }}
{{- if $byNode }}
{{- $port = add $group.nodePort (mul 3 (add1 $i)) }}
{{- $_ := set $own "brokerIP1" $external.host }}
{{- $_ := set $own "advertisedPort" $port }}
{{- end }}
{{- if ne $external.type "None" }}
{{- $_ := set $one "ports" (dict "remoting" $port "fast" (sub $port 2)) }}
{{- if $region.exposed }}
{{- $_ := set $one.ports "raft" 40911 }}
{{- end }}
{{- include "raftmq.service" (set $one "internal" false) }}
{{- end }}

{{- /* Not `merge`, which would let a more general value replace false or 0. */}}
{{- $config := dict }}
{{- /* ACL 1.0 alone gives the brokers no credentials for each other. */}}
{{- if or $security.credentials (not $security.config.aclEnable) }}
{{- $_ := set $config "copyMetadataFrom" "*" }}
{{- end }}
{{- range list $.Values.broker.config $group.config (dig "memberConfig" $id dict $group) $own
  $regional $security.config }}
{{- range $key, $value := . }}
{{- $_ := set $config $key $value }}
{{- end }}
{{- end }}
{{- $_ := set $files (printf "%s.conf" $pod) (include "raftmq.properties" $config) }}
{{- end }}

{{- $set := dict "root" $ "name" $name "component" "broker" "files" $files "metricsPort" 5557 }}
{{- $_ := set $set "security" $security }}
{{- $_ := set $set "token" $withdraws }}
{{- $container := dict "credentials" $security.credentials "peer" $region.peer }}
{{- $_ := set $set "container" (include "raftmq.broker.container" $container) }}
{{- include "raftmq.statefulSet" $set }}
{{- end }}
