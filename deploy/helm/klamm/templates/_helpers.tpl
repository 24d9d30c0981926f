{{/* The name of the StatefulSet and of the bootstrap Service, and the prefix of all other names. */}}
{{- define "klamm.name" -}}
{{- contains "klamm" .Release.Name | ternary .Release.Name (printf "%s-klamm" .Release.Name) -}}
{{- end }}

{{- define "klamm.labels" -}}
app.kubernetes.io/name: klamm
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Empty without TLS. */}}
{{- define "klamm.tls" -}}
{{- or .Values.tls.secretName .Values.tls.secretPrefix "" -}}
{{- end }}

{{/* Templates repeat the defaults of newer values, because `helm upgrade --reuse-values` ignores values.yaml. */}}
{{- define "klamm.clusterDomain" -}}
{{- .Values.clusterDomain | default "cluster.local" -}}
{{- end }}

{{/* The names of a node's volumes, separated by spaces. Volume data-N is mounted at /var/lib/klamm-N. */}}
{{- define "klamm.disks" -}}
data {{- range untilStep 2 (.Values.storage.disks | default 1 | add1 | int) 1 }} data-{{ . }}{{ end }}
{{- end }}

{{/* The size of the journal's volume, or nothing. */}}
{{- define "klamm.journalSize" -}}
{{- dig "journal" "size" "" .Values.storage -}}
{{- end }}

{{/* A release that runs `latest` keeps that tag until image.tag is set: its registry may have no other. */}}
{{- define "klamm.image" -}}
{{- $tag := .Chart.AppVersion }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "klamm.name" .) }}
{{- range dig "spec" "template" "spec" "containers" list $set }}
  {{- if eq .image (printf "%s:latest" $.Values.image.repository) }}{{ $tag = "latest" }}{{ end }}
{{- end }}
{{- printf "%s:%s" .Values.image.repository (.Values.image.tag | default $tag) -}}
{{- end }}

{{/* The rules that values.schema.json cannot express. */}}
{{- define "klamm.validate" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,49}$" (include "klamm.name" .)) }}
  {{- fail "the release name must start with a letter, contain no dots, and have at most 44 characters" }}
{{- end }}
{{- if lt (int .Values.brokers) (int .Values.controllers) }}
  {{- fail "brokers must be at least controllers; for a single node, set both to 1" }}
{{- end }}
{{- if and .Values.auth.secretName (not (include "klamm.tls" .)) }}
  {{- fail "auth.secretName requires tls.secretName or tls.secretPrefix, because nodes authenticate each other with certificates" }}
{{- end }}
{{- if and .Values.tls.secretName .Values.tls.secretPrefix }}
  {{- fail "set only one of tls.secretName and tls.secretPrefix" }}
{{- end }}
{{- if and .Values.tls.issuerRef (not (and .Values.tls.secretPrefix .Values.tls.issuerRef.name)) }}
  {{- fail "tls.issuerRef requires a name, and tls.secretPrefix" }}
{{- end }}
{{- with .Values.bucket }}
  {{- if and .url (eq (empty .secretName) (empty .credentials)) }}
    {{- fail "bucket.url requires exactly one of bucket.secretName and bucket.credentials" }}
  {{- end }}
{{- end }}
{{- $volumes := include "klamm.disks" . | splitList " " | concat (list "tls" "auth") }}
{{- if include "klamm.journalSize" . }}{{ $volumes = append $volumes "journal" }}{{ end }}
{{- range .Values.extraVolumes }}
  {{- if has .name $volumes }}{{ fail (printf "extraVolumes: the name %s is taken" .name) }}{{ end }}
  {{- $volumes = append $volumes .name }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
  {{- if not (has .name $volumes) }}{{ fail (printf "extraVolumeMounts: there is no volume %s" .name) }}{{ end }}
{{- end }}
{{- if and .Values.external.enabled (not .Values.external.domain) }}
  {{- fail "external.enabled requires external.domain" }}
{{- end }}
{{- if and .Values.external.enabled (not .Values.auth.secretName) (not .Values.external.allowAnonymous) }}
  {{- fail "external.enabled requires auth.secretName or external.allowAnonymous" }}
{{- end }}
{{- $usesZoneLabel := and .Values.racks.enabled (eq .Values.racks.podLabel "topology.kubernetes.io/zone") }}
{{- if and $usesZoneLabel (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
  {{- fail "pods have no zone label before Kubernetes 1.35; set racks.podLabel to a label that your cluster adds" }}
{{- end }}
{{- end }}

{{/* The node settings that the chart derives. None depends on `brokers`, so scaling restarts no pod. */}}
{{- define "klamm.settings" -}}
{{- $name := include "klamm.name" . }}
{{- $external := .Values.external }}
{{- $voters := list }}
{{- range until (int .Values.controllers) }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s-nodes:9190" . $name . $name) }}
{{- end }}
controllers: {{ join "," $voters }}
grpc_advertised: $(POD_NAME).{{ $name }}-nodes:9190
listeners: CLUSTER://0.0.0.0:9092 {{- if $external.enabled }},EXTERNAL://0.0.0.0:9094{{ end }}
advertised_listeners: CLUSTER://$(POD_NAME).{{ $name }}-nodes.{{ .Release.Namespace }}.svc:9092
  {{- if $external.enabled }},EXTERNAL://$(POD_NAME).{{ $external.domain }}:{{ $external.port }}{{ end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
http_names: {{ $name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ include "klamm.clusterDomain" . }}
{{- with include "klamm.disks" . | replace "data" "/var/lib/klamm" | splitList " " | rest }}
more_data_dirs: {{ join "," . }}
{{- end }}
{{- if include "klamm.journalSize" . }}
journal_dir: /var/lib/klamm-journal
{{- end }}
{{- range $key, $value := omit (.Values.bucket | default dict) "secretName" }}
{{- if $value }}
bucket_{{ $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- if include "klamm.tls" . }}
{{- $protocol := empty .Values.auth.secretName | ternary "SSL" "SASL_SSL" }}
listener_security_protocol_map: CLUSTER:{{ $protocol }} {{- if $external.enabled }},EXTERNAL:{{ $protocol }}{{ end }}
ssl_keystore_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).pem
http_ssl_keystore_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).pem
grpc_ssl_keystore_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).pem
{{- if .Values.tls.secretPrefix }}
ssl_key_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).key
http_ssl_key_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).key
grpc_ssl_key_location: /etc/klamm/tls/node-$(KLAMM_NODE_ID).key
{{- end }}
grpc_ssl_truststore_location: /etc/klamm/tls/ca.pem
grpc_tls: required
{{- end }}
{{- if .Values.auth.secretName }}
sasl_enabled_mechanisms: {{ join "," .Values.auth.mechanisms | quote }}
authorization: {{ .Values.auth.authorization | quote }}
super_users: {{ join ";" .Values.auth.superUsers | quote }}
http_login: true
{{- end }}
{{- end }}
