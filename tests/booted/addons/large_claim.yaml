# Two of these do not fit on the disk of a lab's worker.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: NAME, labels: { size: large } }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 3Gi } }
---
apiVersion: v1
kind: Pod
metadata: { name: NAME, labels: { size: large } }
spec:
  terminationGracePeriodSeconds: 1
  affinity:
    nodeAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          preference: { matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [w1] }] }
  containers:
    - name: server
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      volumeMounts: [{ name: data, mountPath: /data }]
  volumes: [{ name: data, persistentVolumeClaim: { claimName: NAME } }]
