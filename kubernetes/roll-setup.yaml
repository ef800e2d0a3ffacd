# The permissions and the volume of roll.yaml, which outlive each Job. See docs/guides/kubernetes.md.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: klamm-roll
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: klamm-roll
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [kafka-0, kafka-1, kafka-2]  # EDIT: every broker's pod
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: klamm-roll
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: klamm-roll}
subjects:
  - {kind: ServiceAccount, name: klamm-roll}
---
# Only the plan file has the settings from before the roll, and the replica orders of a drained broker.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: klamm-roll
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
