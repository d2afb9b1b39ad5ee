# A daily backup to S3 of the cluster in gramme.yaml. docs/backups.md says how to create the two Secrets.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: gramme-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 72000
      template:
        metadata:
          # Not `app: gramme`, or the Service would send clients here.
          labels: { app: gramme-backup }
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 7400
            runAsGroup: 7400
            fsGroup: 7400
            seccompProfile: { type: RuntimeDefault }
          # The image has no shell, so each step is a container. Each runs only if the previous one succeeded.
          initContainers:
            - &step
              name: create
              args: ["backup", "create", "$(BACKUP_LOCATION)"]
              # Replace this with the name under which you have pushed the image.
              image: registry.example/gramme:0.3.0
              envFrom:
                - secretRef: { name: gramme-backup }
              env:
                - { name: GRAMME_NODE, value: "https://gramme:7400" }
                - { name: GRAMME_CA, value: /etc/gramme/ca.pem }
                # The image has no CA certificates of its own.
                - { name: AWS_CA_BUNDLE, value: /etc/gramme/s3-ca.pem }
              resources:
                requests: { cpu: 250m, memory: 512Mi }
                limits: { memory: 2Gi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: ["ALL"] }
              volumeMounts:
                - { name: authorities, mountPath: /etc/gramme, readOnly: true }
            - <<: *step
              name: verify
              args: ["backup", "verify", "$(BACKUP_LOCATION)"]
          containers:
            - <<: *step
              name: prune
              args: ["backup", "prune", "$(BACKUP_LOCATION)", "--keep", "30"]
          volumes:
            - { name: authorities, secret: { secretName: gramme-backup-ca, defaultMode: 0440 } }
