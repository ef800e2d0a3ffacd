# Lets a node drain evict a broker only while all others are ready. See docs/guides/kubernetes.md.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kafka
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: kafka  # EDIT: the labels of the brokers' pods
