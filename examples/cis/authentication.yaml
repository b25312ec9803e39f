apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
  enabled: true # for the health checks of load balancers, and nothing else
  conditions: [{ path: /livez }, { path: /readyz }, { path: /healthz }]
