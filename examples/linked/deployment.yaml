# Apply it in east alone: four pods run there, and two in west. See docs/guides/multi-cluster.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
  annotations:
    mesh.skein.dev/clusters: east=2,west=1
spec:
  replicas: 6
  selector:
    matchLabels: { app: hello }
  template:
    metadata:
      labels: { app: hello }
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: hello
          image: skein.dev/examples/hello:v1
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
