{{- /* Rejects what the schema cannot express. Renders nothing. */}}

{{- /* Keys are matched as the binaries read them: in any letter case, and with their aliases. */}}
{{- define "raftmq.checkConfig" }}
{{- $reserved := list "broker(Name|ClusterName|IP1?)" "raftJoin" "storePath.*" "kvConfigPath"
  "(enable)?dLed?ger(Group|Peers|SelfId|CommitLog)" "(listen|advertised|metricsPromExporter)Port"
  "leaderEndpoint(GrpcPort)?" "grpcServerPort" "namesrvAddr" "kubernetesPods" "alternate.*" }}
{{- $secret := "initAuthenticationUser|innerClientAuthenticationCredentials|.*tls.*KeyPassword" }}
{{- $managed := include "raftmq.security" (dict "root" .root "component" .component) | fromYaml }}
{{- range $key, $value := .config }}
{{- if regexMatch (printf "(?i)^(%s)$" $secret) $key }}
{{- fail (printf "%s.%s is not allowed: it would be stored in a ConfigMap. Use the Secrets of the security values" $.path $key) }}
{{- end }}
{{- if regexMatch "(?i)^archive(AccessKey|SecretKey|SecurityToken)$" $key }}
{{- fail (printf "%s.%s is not allowed: it would be stored in a ConfigMap. Use archive.secret" $.path $key) }}
{{- end }}
{{- range $name, $_ := $managed.config }}
{{- if eq (lower $name) (lower $key) }}
{{- fail (printf "%s.%s is not allowed: the %s values set it" $.path $key (hasPrefix "archive" $name | ternary "archive" "security")) }}
{{- end }}
{{- end }}
{{- if regexMatch (printf "(?i)^(%s)$" (join "|" $reserved)) $key }}
{{- fail (printf "%s.%s is not allowed: the chart manages identity, ports and paths" $.path $key) }}
{{- end }}
{{- if and (eq (lower $key) "regionid") (include "raftmq.region" $.root | fromYaml).name }}
{{- fail (printf "%s.%s is not allowed: region.name sets it" $.path $key) }}
{{- end }}
{{- if and (eq (lower $key) "metricsexportertype") (ne (toString $value | upper) "PROM") }}
{{- fail (printf "%s.%s=%v is not allowed: the probes need the metrics port, so it can only be PROM" $.path $key $value) }}
{{- end }}
{{- if and (eq (lower $key) "raftvotedespiteloss") (not $.member) }}
{{- fail (printf "%s.%s can lose messages: set it only in groups[].memberConfig" $.path $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- range $component := list "broker" "namesrv" }}
{{- $check := dict "root" $ "component" $component "path" (print $component ".config") }}
{{- include "raftmq.checkConfig" (set $check "config" (get $.Values $component).config) }}
{{- end }}
{{- $broker := dict "root" $ "component" "broker" }}

{{- $security := default dict .Values.security }}
{{- $access := default dict $security.access }}
{{- $raftTlsMode := include "raftmq.raftTlsMode" $ }}
{{- if and (or $access.aclSecret $access.namesrvAclSecret) (not $access.credentialsSecret) }}
{{- fail "security.access needs credentialsSecret: probes, tests and brokers sign with it" }}
{{- end }}
{{- $raftSecret := dig "raftTls" "secret" "" $security }}
{{- if and $raftSecret (eq $raftSecret (dig "tls" "secret" "" $security)) }}
{{- fail "security.raftTls.secret must differ from security.tls.secret: any certificate of its CA is a member" }}
{{- end }}

{{- $archive := default dict .Values.archive }}
{{- if not $archive.url }}
{{- if compact (values $archive) }}
{{- fail "the archive values have no effect without archive.url" }}
{{- end }}
{{- else if eq (empty $archive.secret) (empty $archive.auth) }}
{{- fail "archive.url needs either archive.secret or archive.auth" }}
{{- else if not (or $archive.endpoint (and $archive.region (hasPrefix "s3:" $archive.url))) }}
{{- fail "archive.url needs archive.endpoint, or archive.region for AWS" }}
{{- else if and (has $archive.auth (list "webIdentity" "container")) (not $archive.serviceAccountName) }}
{{- fail (printf "archive.auth=%s needs archive.serviceAccountName" $archive.auth) }}
{{- end }}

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

{{- $region := include "raftmq.region" $ | fromYaml }}
{{- $proxy := default dict .Values.nodeProxy }}
{{- $policy := default dict .Values.networkPolicy }}
{{- if and $external.internalRoutes (eq $external.type "None") }}
{{- fail "external.internalRoutes has no effect without external.type" }}
{{- end }}
{{- if and (not $policy.enabled) (compact (values $policy)) }}
{{- fail "the networkPolicy values have no effect without networkPolicy.enabled" }}
{{- end }}
{{- if and $policy.clients (ne $external.type "None") (not (contains "ipBlock" (toJson $policy.clients))) }}
{{- fail "networkPolicy.clients needs an ipBlock for external clients: the nodes' addresses, or with trafficPolicy=Local their own" }}
{{- end }}
{{- with $region.peer }}
{{- if $external.internalRoutes }}
{{- fail "external.internalRoutes is not allowed with region.peer: clients would get the internal addresses of the other region" }}
{{- end }}
{{- if $proxy.image }}
{{- fail "nodeProxy is not allowed with region.peer: it passes no connection to a standby" }}
{{- end }}
{{- if and $policy.enabled (not $policy.raft) }}
{{- fail "networkPolicy.raft must admit the members of region.peer" }}
{{- end }}
{{- if not $region.name }}
{{- fail "region.peer needs region.name, which must differ from the peer's" }}
{{- end }}
{{- if ne $raftTlsMode "enforcing" }}
{{- fail "region.peer needs security.raftTls in mode enforcing: whoever reaches the Raft port could read the log and take over" }}
{{- end }}
{{- if and $region.exposed (ne $external.type "LoadBalancer") }}
{{- fail "region.peer needs region.domain or external.type=LoadBalancer, by which the peer reaches this release" }}
{{- end }}
{{- $own := list (default $external.domain $region.domain) (print $.Release.Namespace ".svc") }}
{{- if and (eq .release $.Release.Name) (has (trimSuffix ".cluster.local" .domain) $own) }}
{{- fail "region.peer names this release: its release or its domain must differ" }}
{{- end }}
{{- else }}
{{- if or $region.first (dig "peer" "release" "" (default dict .Values.region)) }}
{{- fail "region.join and region.peer.release need region.peer.domain, where the other region is reached" }}
{{- end }}
{{- end }}

{{- $sets := list (printf "%s-namesrv" .Release.Name) }}
{{- $nodePorts := list (int $external.namesrvNodePort) (include "raftmq.grpcNodePort" $ | int) }}
{{- if and (eq $external.type "NodePort") (eq (first $nodePorts) (last $nodePorts)) }}
{{- fail (printf "external.grpcNodePort: port %d is in use by the nameservers" (last $nodePorts)) }}
{{- end }}
{{- range $i, $group := .Values.groups }}
{{- $sets = append $sets (printf "%s-%s" $.Release.Name $group.name) }}
{{- $path := printf "groups[%d]" $i }}
{{- $check := dict "path" (print $path ".config") "config" $group.config }}
{{- include "raftmq.checkConfig" (merge $check $broker) }}
{{- if and $group.bootstrap $region.first }}
{{- fail (print $path ".bootstrap is not allowed with region.join: the other release forms the groups") }}
{{- end }}
{{- range $id, $config := $group.memberConfig }}
{{- $path := printf "%s.memberConfig.%s" $path $id }}
{{- if ne (has $id (list "n0" "n1" "n2")) (empty $region.first) }}
{{- fail (printf "%s is not in this release, which has n%v to n%d" $path $region.first (add $region.first 2)) }}
{{- end }}
{{- include "raftmq.checkConfig" (merge (dict "path" $path "config" $config "member" true) $broker) }}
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
{{- if (default dict .Values.console).enabled }}
{{- $services = append $services (print .Release.Name "-console") }}
{{- end }}
{{- if $proxy.image }}
{{- $services = append $services (print .Release.Name "-node-proxy") }}
{{- end }}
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
{{- /* Members can reach each other only while their modes are at most one step apart. */}}
{{- $steps := dict "disabled" 0 "permissive" 1 "preferred" 2 "enforcing" 3 }}
{{- $running := default "disabled" (get $labels "raftmq/raft-tls-mode") }}
{{- if not (or $.Values.allowDegradedUpgrade
  (has (sub (get $steps $raftTlsMode) (get $steps $running) | int) (list -1 0 1))) }}
{{- fail (printf "%s cannot change its Raft TLS mode from %s to %s while it runs. Upgrade one step at a time: disabled, permissive, preferred, enforcing" $name $running $raftTlsMode) }}
{{- end }}
{{- /* Services change at once, and pods one at a time. */}}
{{- if and $region.peer (ne $running "enforcing") }}
{{- fail (printf "%s runs with Raft TLS mode %s. Complete an upgrade to enforcing before you set region.peer" $name $running) }}
{{- end }}
{{- if ne (default "n0" (get $labels "raftmq/first-member")) (printf "n%v" $region.first) }}
{{- fail (printf "region.join cannot change, not even after a switchover: it determines the member IDs of %s" $name) }}
{{- end }}
{{- if not (has (get $labels "raftmq/region") (list "" $region.name)) }}
{{- fail (printf "region.name must stay %s: the membership of %s records it" (get $labels "raftmq/region") $name) }}
{{- end }}
{{- /* An update replaces pod 2 first, whatever the state of the other two. */}}
{{- $first := lookup "v1" "Pod" $.Release.Namespace (print $name "-2") }}
{{- $ready := int (dig "status" "readyReplicas" 0 .) }}
{{- range dig "status" "conditions" list $first }}
{{- if and (eq .type "Ready") (eq .status "True")
  (lt $ready 3) (not $.Values.allowDegradedUpgrade) }}
{{- fail (printf "%s has %d of 3 members ready, and restarting another one stops the group%s. Wait for the member, or set allowDegradedUpgrade=true" $name $ready (empty $region.peer | ternary "" ", or leaves the standby without a majority")) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
