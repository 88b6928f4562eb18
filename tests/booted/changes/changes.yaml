apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: databases.test.example }
spec:
  group: test.example
  scope: Namespaced
  names: { kind: Database, plural: databases }
  versions:
    - { name: v1beta1, served: true, storage: false, schema: { openAPIV3Schema: { type: object } } }
    - { name: v1, served: true, storage: true, schema: { openAPIV3Schema: { type: object } } }
---
apiVersion: test.example/v1beta1
kind: Database
metadata: { name: shop }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
  labels:
    app: first
    app: last
data: { version: "1", control: "\x7f\x85" }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: twice }
spec:
  replicas: 0
  selector: { matchLabels: { app: twice } }
  template:
    metadata: { labels: { app: twice } }
    spec:
      containers: [{ name: c, image: none, env: [{ name: LEVEL, value: info }, { name: LEVEL, value: debug }] }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: coredns, namespace: kube-system }
data: { own: kept }
