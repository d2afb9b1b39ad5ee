# A daily encrypted backup to S3 of the cluster in gramme.yaml. docs/backups.md says how to create the two Secrets and the role.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: gramme-backup
  annotations:
    # Replace this with the role that may use the bucket. With EKS Pod Identity, or a key in the Secret, remove it.
    eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/gramme-backup
---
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
          serviceAccountName: gramme-backup
          # The job does not use the Kubernetes API. EKS mounts a separate token for the role.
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
              image: registry.example/gramme:0.5.0
              envFrom:
                - secretRef: { name: gramme-backup }
              env:
                - { name: GRAMME_NODE, value: "https://gramme:7400" }
                - { name: GRAMME_CA, value: /etc/gramme/ca.pem }
                - { name: GRAMME_BACKUP_IDENTITY, value: /etc/gramme/backup.key }
                # The image has no CA certificates of its own.
                - { name: AWS_CA_BUNDLE, value: /etc/gramme/s3-ca.pem }
              resources:
                requests: { cpu: 250m, memory: 1Gi }
                limits: { memory: 1Gi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: ["ALL"] }
              volumeMounts:
                - { name: files, mountPath: /etc/gramme, readOnly: true }
            - <<: *step
              name: verify
              args: ["backup", "verify", "$(BACKUP_LOCATION)", "--newest"]
          containers:
            - <<: *step
              name: prune
              args: ["backup", "prune", "$(BACKUP_LOCATION)", "--keep", "30"]
          volumes:
            - { name: files, secret: { secretName: gramme-backup-files, defaultMode: 0440 } }
