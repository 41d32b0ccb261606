# A pod with the volume and the name of the member orchestray-0, but without a running node. It is for
# `orchestray restore` and `orchestray raft recover`: see "Containers" in the manual.
#   orchestray template kubernetes-maintenance >maintenance.yaml     # then set the image
apiVersion: v1
kind: Pod
metadata:
  name: orchestray-maintenance
spec:
  hostname: orchestray-0 # selects the member in RaftNodes; change it together with claimName
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 990
    runAsGroup: 990
    fsGroup: 990
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: orchestray
      image: orchestray:0.6.0
      imagePullPolicy: IfNotPresent
      command: [tini, --, sleep, infinity]
      env:
        - name: ORCHESTRAY_RAFT_SECRET
          valueFrom: { secretKeyRef: { name: orchestray, key: raft-secret } }
        - name: ORCHESTRAY_PASSWORD
          valueFrom: { secretKeyRef: { name: orchestray, key: password } }
        - name: ORCHESTRAY_API_PASSWORD
          valueFrom: { secretKeyRef: { name: orchestray, key: api-password } }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: configuration, mountPath: /etc/orchestray, readOnly: true }
        - { name: tls, mountPath: /etc/orchestray-tls, readOnly: true }
        - { name: data, mountPath: /var/lib/orchestray }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - { name: configuration, configMap: { name: orchestray } }
    - { name: tls, secret: { secretName: orchestray-tls, defaultMode: 288 } } # mode 440
    - { name: data, persistentVolumeClaim: { claimName: data-orchestray-0 } }
    - { name: tmp, emptyDir: {} }
