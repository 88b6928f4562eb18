apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  serviceName: db
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db } }
    spec:
      terminationGracePeriodSeconds: 5
      securityContext: { runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch }
      containers:
        - name: db
          image: storage:1
          imagePullPolicy: Never
          command:
            - /usr/bin/dash
            - -ec
            - |
              test -e /data/db || initdb --pgdata=/data/db --username=db --auth=trust --no-locale --wal-segsize=1
              exec postgres -D /data/db -k /scratch -c listen_addresses=
          env:
            - { name: PATH, value: "/usr/bin:/usr/lib/postgresql/17/bin" }
            - { name: PGHOST, value: /scratch }
            - { name: PGDATABASE, value: postgres }
          readinessProbe: { exec: { command: [psql, --command=SELECT] }, periodSeconds: 2, timeoutSeconds: 5 }
          volumeMounts: [{ name: data, mountPath: /data }, { name: scratch, mountPath: /scratch }]
      volumes: [{ name: scratch, emptyDir: {} }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 64Mi } }
