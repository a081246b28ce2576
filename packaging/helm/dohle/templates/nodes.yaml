{{- $name := include "dohle.name" . -}}
{{- range $pool := include "dohle.pools" . | fromJsonArray }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "dohle.metadata" (list $ (print "-" $pool.name)) | nindent 2 }}
spec:
  replicas: {{ int $pool.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod becomes ready without a majority of the controllers.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "dohle.poolLabels" (list $ $pool) | nindent 6 }}
  template:
    {{- include "dohle.nodeTemplate" (list $ $pool) | trim | nindent 4 }}
  volumeClaimTemplates:
    {{- range until (int $pool.storage.disks) }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: disk-{{ . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pool.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote $pool.storage.size }}
    {{- end }}
{{- end }}
