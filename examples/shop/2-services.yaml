# Two services. Each pod answers with its name.
apiVersion: apps/v1
kind: Deployment
metadata: { name: catalog, namespace: shop }
spec:
  replicas: 2
  selector:
    matchLabels: { app: catalog }
  template:
    metadata:
      labels: { app: catalog, tier: web }
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: server
          image: skein.dev/examples/hello:v1
          ports: [{ name: http, containerPort: 8080 }]
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
          resources:
            requests: { cpu: 10m, memory: 16Mi }
---
apiVersion: v1
kind: Service
metadata: { name: catalog, namespace: shop }
spec:
  selector: { app: catalog }
  ports: [{ name: http, port: 80, targetPort: http }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: reservation, namespace: shop }
spec:
  replicas: 2
  selector:
    matchLabels: { app: reservation }
  template:
    metadata:
      labels: { app: reservation, tier: web }
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: server
          image: skein.dev/examples/hello:v1
          ports: [{ name: http, containerPort: 8080 }]
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
          resources:
            requests: { cpu: 10m, memory: 16Mi }
---
apiVersion: v1
kind: Service
metadata: { name: reservation, namespace: shop }
spec:
  selector: { app: reservation }
  ports: [{ name: http, port: 80, targetPort: http }]
