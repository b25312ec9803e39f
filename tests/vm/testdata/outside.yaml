# Two ways from outside to the first example.
apiVersion: v1
kind: Service
metadata: {name: hello-outside}
spec:
  type: NodePort
  selector: {app: hello}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: hello}
spec:
  defaultBackend:
    service: {name: hello, port: {number: 80}}
