apiVersion: v1
kind: Namespace
metadata: { name: monitoring }
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: { name: second }
handler: second
---
apiVersion: v1
kind: Pod
metadata: { name: host, namespace: monitoring }
spec:
  schedulerName: second
  runtimeClassName: second
  hostNetwork: true
  hostPID: true
  containers:
    - { name: client, image: slipway.local/http-echo:1 }
    - name: shell
      image: storage:1
      command: [sleep, infinity]
      volumeMounts: [{ name: audit, mountPath: /audit }]
  volumes: [{ name: audit, hostPath: { path: /var/log/audit } }]
