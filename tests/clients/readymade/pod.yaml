# The pod that every client finds in its namespace. It has logged two lines, and serves
# the numbers from 1 to 100,000 at :8080/numbers.
apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: web
      image: skein.dev/examples/busybox:1
      imagePullPolicy: Never
      command: [sh, -c, 'seq 100000 >/tmp/numbers; echo first line; echo second line; exec httpd -f -p 8080 -h /tmp']
      readinessProbe:
        tcpSocket: { port: 8080 }
        periodSeconds: 1
