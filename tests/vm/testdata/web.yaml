apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web, closed: "yes"}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - {name: web, image: "skein.dev/examples/busybox:1", command: [busybox, httpd, -f, -p, "8080", -h, /tmp/www], volumeMounts: [{name: www, mountPath: /tmp/www}]}
  volumes:
    - {name: www, hostPath: {path: /etc}}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - {name: client, image: "skein.dev/examples/busybox:1", command: [tail, -f, /dev/null]} # the test finds it by this name
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  clusterIP: 10.96.0.80
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
