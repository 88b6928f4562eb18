apiVersion: apps/v1
kind: DaemonSet
metadata: { name: web }
spec:
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{ matchExpressions: [{ key: slipway-pool, operator: DoesNotExist }] }]
      containers: [{ name: web, image: slipway.local/http-echo:1, imagePullPolicy: Never }]
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec:
  type: LoadBalancer
  ipFamilies: [FAMILY]
  selector: { app: web }
  ports: [{ port: 80, targetPort: 8080 }]
