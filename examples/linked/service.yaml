# Apply it in each cluster: hello.default.svc.clusterset.local leads to the pods of all.
apiVersion: v1
kind: Service
metadata:
  name: hello
spec:
  selector: { app: hello }
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata:
  name: hello
