apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: clone }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 64Mi } }
  dataSource: { kind: PersistentVolumeClaim, name: data-db-0 }
---
apiVersion: v1
kind: Pod
metadata: { name: clone }
spec:
  containers:
    - name: server
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      volumeMounts: [{ name: data, mountPath: /data }]
  volumes: [{ name: data, persistentVolumeClaim: { claimName: clone } }]
