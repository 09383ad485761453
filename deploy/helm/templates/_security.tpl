{{/*
What the `security` and `archive` values mean for one kind of pod, as YAML: config (keys), env,
account, files (sources of a projected volume) and credentials (whether start.sh adds them to the
config file). Arguments: root; component (broker, namesrv, console or test). Templates see only the
names of Secrets.
*/}}
{{- define "raftmq.security" }}
{{- /* With --reuse-values, a release of an earlier chart lacks these values. */}}
{{- $values := default dict .root.Values.security }}
{{- $home := "/etc/raftmq-secrets" }}
{{- $isBroker := eq .component "broker" }}
{{- $isNamesrv := eq .component "namesrv" }}
{{- $config := dict }}
{{- $env := dict }}
{{- $secrets := list }}

{{- with dig "tls" "secret" "" $values }}
{{- $mode := dig "tls" "mode" "preferred" $values }}
{{- $paths := dict "ca.crt" "tls/ca.crt" }}
{{- if or $isBroker $isNamesrv }}
{{- $paths = merge $paths (dict "tls.crt" "tls/tls.crt" "tls.key" "tls/tls.key") }}
{{- $_ := set $config "tls.server.mode" (eq $mode "enforcing" | ternary $mode "permissive") }}
{{- $_ := set $config "tls.server.certPath" (print $home "/tls/tls.crt") }}
{{- $_ := set $config "tls.server.keyPath" (print $home "/tls/tls.key") }}
{{- end }}
{{- $secrets = append $secrets (list . $paths) }}
{{- /* In the environment, so that mqadmin in the pod connects as the server does. */}}
{{- if ne $mode "permissive" }}
{{- $options := list "-Dtls.enable=true" "-Dtls.test.mode.enable=false"
  "-Dtls.client.authServer=true" (print "-Dtls.client.trustCertPath=" $home "/tls/ca.crt") }}
{{- $_ := set $env "JAVA_OPT" (join " " $options) }}
{{- end }}
{{- end }}

{{- with and $isBroker (dig "raftTls" "secret" "" $values) }}
{{- $paths := dict "tls.crt" "raft/tls.crt" "tls.key" "raft/tls.key" "ca.crt" "raft/ca.crt" }}
{{- $secrets = append $secrets (list . $paths) }}
{{- $_ := set $config "raftTlsMode" (include "raftmq.raftTlsMode" $.root) }}
{{- $_ := set $config "raftTlsCertPath" (print $home "/raft/tls.crt") }}
{{- $_ := set $config "raftTlsKeyPath" (print $home "/raft/tls.key") }}
{{- $_ := set $config "raftTlsTrustCertPath" (print $home "/raft/ca.crt") }}
{{- end }}

{{- $credentials := dig "access" "credentialsSecret" "" $values }}
{{- $isAudit := eq (dig "access" "mode" "enforce" $values) "audit" }}
{{- /* The console signs as the user who has logged in. */}}
{{- with and (ne .component "console") $credentials }}
{{- $paths := dict "tools.yml" "conf/tools.yml" }}
{{- $_ := set $env "ROCKETMQ_HOME" $home }}
{{- if $isBroker }}
{{- $_ := set $paths "broker.conf" "broker.conf" }}
{{- $_ := set $config "authenticationEnabled" true }}
{{- $_ := set $config "authorizationEnabled" true }}
{{- $_ := set $config "accessAuditOnly" $isAudit }}
{{- end }}
{{- $secrets = append $secrets (list . $paths) }}
{{- end }}
{{- with and $isBroker (dig "access" "aclSecret" "" $values) }}
{{- $secrets = append $secrets (list . (dict "plain_acl.yml" "conf/plain_acl.yml")) }}
{{- $_ := set $config "aclEnable" true }}
{{- end }}
{{- with and $isNamesrv (dig "access" "namesrvAclSecret" "" $values) }}
{{- $secrets = append $secrets (list . (dict "namesrv_acl.yml" "namesrv_acl.yml")) }}
{{- $_ := set $config "namesrvAclFile" (print $home "/namesrv_acl.yml") }}
{{- $_ := set $config "accessAuditOnly" $isAudit }}
{{- end }}

{{- $archive := $isBroker | ternary (default dict .root.Values.archive) dict }}
{{- range $name := list "url" "endpoint" "region" "auth" }}
{{- with get $archive $name }}
{{- $_ := set $config (print "archive" (title $name)) . }}
{{- end }}
{{- end }}
{{- with $archive.secret }}
{{- $paths := dict }}
{{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
{{- $_ := set $paths . (print "archive/" .) }}
{{- end }}
{{- $secrets = append $secrets (list . $paths) }}
{{- $_ := set $config "archiveKeyPath" (print $home "/archive") }}
{{- end }}
{{- with $archive.caSecret }}
{{- $secrets = append $secrets (list . (dict "ca.crt" "archive/ca.crt")) }}
{{- $_ := set $config "archiveTrustCertPath" (print $home "/archive/ca.crt") }}
{{- end }}
account: {{ get $archive "serviceAccountName" | toJson }}
config: {{ toJson $config }}
env: {{ toJson $env }}
credentials: {{ and $isBroker (not (empty $credentials)) }}
files:
  {{- range $secrets }}
  - secret:
      name: {{ first . | toJson }}
      items:
        {{- range $key, $path := last . }}
        - {key: {{ $key }}, path: {{ $path }}}
        {{- end }}
  {{- end }}
  {{- with $archive.secret }}
  - secret:
      name: {{ toJson . }}
      # Only temporary keys have a token.
      optional: true
      items: [{key: AWS_SESSION_TOKEN, path: archive/AWS_SESSION_TOKEN}]
  {{- end }}
{{- end }}

{{- define "raftmq.raftTlsMode" -}}
{{- $values := dig "raftTls" dict (default dict .Values.security) -}}
{{ $values.secret | empty | ternary "disabled" (default "enforcing" $values.mode) }}
{{- end }}

{{/* List entries for a container or a pod. The argument is the parsed result of raftmq.security. */}}
{{- define "raftmq.security.env" -}}
{{- range $name, $value := .env }}
- {name: {{ $name }}, value: {{ toJson $value }}}
{{- end }}
{{- end }}

{{/* No subPath: Kubernetes would not update the files when a Secret changes. */}}
{{- define "raftmq.security.mounts" -}}
- {name: secrets, mountPath: /etc/raftmq-secrets, readOnly: true}
{{- if .credentials }}
- {name: run, mountPath: /run/raftmq}
{{- end }}
{{- end }}

{{- define "raftmq.security.volumes" -}}
- name: secrets
  projected:
    # 0440: the files belong to root and to the pod's fsGroup.
    defaultMode: 288
    sources: {{ toJson .files }}
{{- if .credentials }}
- name: run
  emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- end }}
{{- end }}
