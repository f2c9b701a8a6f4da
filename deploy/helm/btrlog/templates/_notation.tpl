{{/*
The chart takes values as docs/OPERATIONS.md describes them, and the schema checks their forms. These templates convert
the values that the chart itself or Kubernetes must understand.
*/}}

{{/* A value as text. Helm would print a large number with an exponent. */}}
{{- define "btrlog.text" -}}
{{- if kindIs "string" . }}{{ trim . }}
{{- else if not (kindIs "invalid" .) }}{{ int64 . }}
{{- end }}
{{- end }}

{{/* A boolean as "true" or "false". */}}
{{- define "btrlog.boolean" -}}
{{ has (toString . | trim | lower) (list "true" "t" "yes" "y" "on" "1") }}
{{- end }}

{{/*
Replaces each switch in .Values by a real boolean, because "if" takes the text "no" for true. Helm promises no order
of its files, so each file that tests a switch begins with this.
*/}}
{{- define "btrlog.readSwitches" -}}
{{- $v := .Values }}
{{- range $section := list $v $v.admin $v.credentials $v.csi $v.networkPolicy $v.podMonitor }}
{{- range $key, $value := pick (default dict $section) "enabled" "hostNetwork" "insecure" }}
{{- $_ := set $section $key (eq (include "btrlog.boolean" $value) "true") }}
{{- end }}
{{- end }}
{{- end }}

{{/* A size as Kubernetes writes it: 100GiB is 100Gi there, and 100GB is 100G. */}}
{{- define "btrlog.quantity" -}}
{{- $text := include "btrlog.text" . | lower }}
{{- $unit := regexFind "[a-z]+" $text | trimSuffix "s" | trimSuffix "yte" | trimSuffix "b" }}
{{- regexFind "[0-9.]+" $text }}{{ ternary $unit (title $unit) (eq $unit "k") }}
{{- end }}

{{/*
Refuses a duration that would keep a pod from starting. It takes the value's name, the value, and the least number of
seconds.
*/}}
{{- define "btrlog.checkDuration" -}}
{{- $units := dict "ns" 1e-9 "us µs μs" 1e-6 "ms" 1e-3 "s sec secs second seconds" 1 "m min mins minute minutes" 60 }}
{{- $units = merge $units (dict "h hr hrs hour hours" 3600 "d day days" 86400 "w week weeks" 604800) }}
{{- $text := include "btrlog.text" .value }}
{{- $sum := 0.0 }}
{{- range $part := regexFindAll `[0-9.]+ *\pL+` $text -1 }}
{{- $unit := regexFind `\pL+` $part }}
{{- $seconds := 0 }}
{{- range $names, $length := $units }}
{{- if has (lower $unit) (splitList " " $names) }}{{ $seconds = $length }}{{ end }}
{{- end }}
{{- if or (not $seconds) (eq $unit "M") }}
{{- fail (printf "%s: the unit %q is unknown or ambiguous; write for example 30s, 12h or 7d" $.name $unit) }}
{{- end }}
{{- $sum = addf $sum (mulf (regexFind "[0-9.]+" $part) $seconds) }}
{{- end }}

{{- if and $text (lt $sum (float64 .least)) }}
{{- fail (printf "%s is %s, but must be at least %vs" .name $text .least) }}
{{- end }}
{{- if gt $sum 9223372036.0 }}
{{- fail (printf "%s is longer than 292 years" .name) }}
{{- end }}
{{- end }}
