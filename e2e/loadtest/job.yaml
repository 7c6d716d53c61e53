# Loads the SyncCluster `demo` of this namespace from two workers. The Job `loadtest` succeeds if the test passes.
apiVersion: v1
kind: Service
metadata:
  name: loadtest
spec:
  selector: {app.kubernetes.io/name: loadtest}
  ports:
    - {name: workers, port: 5557}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: loadtest
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels: {app.kubernetes.io/name: loadtest}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      volumes:
        - {name: tls, secret: {secretName: demo-client-tls}}
      containers:
        - name: locust
          image: lockstep-loadtest:dev
          args:
            - --master
            - --headless
            - --only-summary
            - --expect-workers=2
            - --host=demo:7400
            - --authority=/tls/ca.crt
            - --certificate=/tls/tls.crt
            - --key=/tls/tls.key
            - --users=200
            - --spawn-rate=20
            - --run-time=3m
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: loadtest-workers
spec:
  # As many as --expect-workers says.
  parallelism: 2
  backoffLimit: 0
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels: {app.kubernetes.io/name: loadtest-workers}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      volumes:
        - {name: tls, secret: {secretName: demo-client-tls}}
      containers:
        - name: locust
          image: lockstep-loadtest:dev
          args:
            - --worker
            - --master-host=loadtest
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          resources:
            requests: {cpu: 500m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
