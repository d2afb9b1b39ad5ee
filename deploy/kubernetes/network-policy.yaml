# Limits the traffic of the nodes in gramme.yaml. It takes effect only if the cluster's network plugin enforces network policies.
#
# Clients, and Prometheus, need the label `gramme-client: "true"`. Add rules for other namespaces, load balancers and other regions.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gramme
spec:
  podSelector:
    matchLabels: { app: gramme }
  policyTypes: [Ingress, Egress]
  ingress:
    # Nodes replicate on port 7402, and fetch each other's status on port 7400.
    - from:
        - podSelector:
            matchLabels: { app: gramme }
      ports: [{ port: 7400 }, { port: 7402 }]
    - from:
        - podSelector:
            matchLabels: { gramme-client: "true" }
      ports: [{ port: 7400 }, { port: 7401 }]
    - from:
        - podSelector:
            matchLabels: { app: gramme-backup }
      ports: [{ port: 7400 }]
  egress:
    - to:
        - podSelector:
            matchLabels: { app: gramme }
      ports: [{ port: 7400 }, { port: 7402 }]
    # DNS, wherever the cluster runs it.
    - ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
