{{/*
The `region` values as YAML, which a release of an earlier chart lacks with --reuse-values. `first`
is the ID of the member in pod 0. `peer` is empty without a second region. `exposed` says whether the
peer connects through this release's load balancers.
*/}}
{{- define "raftmq.region" }}
{{- $values := default dict .Values.region }}
{{- $peer := default dict $values.peer }}
name: {{ default "" $values.name | toJson }}
domain: {{ default "" $values.domain | toJson }}
first: {{ empty $values.join | ternary 0 3 }}
{{- with $peer.domain }}
exposed: {{ empty $values.domain }}
peer:
  domain: {{ toJson . }}
  release: {{ default $.Release.Name $peer.release | toJson }}
  first: {{ empty $values.join | ternary 3 0 }}
{{- end }}
{{- end }}
