# A server and a client on different workers.
apiVersion: v1
kind: Pod
metadata:
  name: echo
  labels: { app: echo }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers:
    - name: echo
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      ports: [{ containerPort: 8080 }]
---
apiVersion: v1
kind: Service
metadata:
  name: echo
spec:
  selector: { app: echo }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: v1
kind: Pod
metadata:
  name: client
spec:
  nodeName: w2
  terminationGracePeriodSeconds: 1
  containers:
    - name: client
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
