apiVersion: v1
kind: ConfigMap
metadata: {name: own, namespace: default}
data: {a: b}
