{{- /* Lets each group's leader change the readiness of that group's pods, and nothing else. */}}
{{- $values := default dict .Values.withdrawal }}
{{- $existing := (default dict .Values.archive).serviceAccountName }}
{{- range $group := empty $values.enabled | ternary list .Values.groups }}
{{- $name := printf "%s-%s" $.Release.Name $group.name }}
{{- $metadata := dict "name" $name "labels" (include "raftmq.labels" $ | fromYaml) | toJson }}
{{- if not $existing }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{ $metadata }}
{{- end }}
{{- if dig "createRole" true $values }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ $metadata }}
rules:
  - apiGroups: [""]
    resources: [pods/status]
    resourceNames: [{{ $name }}-0, {{ $name }}-1, {{ $name }}-2]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - kind: ServiceAccount
    name: {{ default $name $existing | toJson }}
    namespace: {{ toJson $.Release.Namespace }}
{{- end }}
{{- end }}
