# Changes of permissions in full, other changes and all access to Secrets without contents.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    resources: [{ group: "", resources: [secrets] }]
  - level: None
    verbs: [get, list, watch]
  - level: None
    resources: [{ group: coordination.k8s.io }]
  - level: RequestResponse
    resources: [{ group: rbac.authorization.k8s.io }]
  - level: Metadata
