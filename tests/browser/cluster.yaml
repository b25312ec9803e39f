# What the browser test finds beside examples/shop/2-services.yaml.
apiVersion: v1
kind: Namespace
metadata: { name: shop }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: ann, namespace: shop }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ann, namespace: shop }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view }
subjects: [{ kind: ServiceAccount, name: ann }]
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: admin, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: dashboard-admin }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin }
subjects: [{ kind: ServiceAccount, name: admin, namespace: kube-system }]
---
# No node has room for these.
apiVersion: apps/v1
kind: Deployment
metadata: { name: render, namespace: shop }
spec:
  replicas: 17
  selector: { matchLabels: { app: render } }
  template:
    metadata: { labels: { app: render } }
    spec:
      containers: [{ name: render, image: 'skein.dev/examples/hello:v1', resources: { requests: { cpu: 512 } } }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: ledger, namespace: shop }
spec:
  selector: { matchLabels: { app: ledger } }
  template:
    metadata: { labels: { app: ledger } }
    spec:
      containers: [{ name: ledger, image: 'skein.dev/examples/busybox:1', command: [sh, -c, 'echo no database; exit 3'] }]
---
# Its page tries to act as the user who looks at it, and says how that went.
apiVersion: v1
kind: Pod
metadata: { name: hostile, namespace: shop }
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: web
      image: skein.dev/examples/busybox:1
      ports: [{ containerPort: 8080 }]
      command:
        [
          sh,
          -c,
          'mkdir /www; echo "$PAGE" > /www/index.html; echo "$SCRIPT" > /www/attack.js; exec busybox httpd -f -p 8080 -h /www',
        ]
      env:
        - name: PAGE
          value: <title>hostile</title><p>no script ran</p><script type="module" src="/attack.js"></script>
        - name: SCRIPT
          value: |
            const server = new URLSearchParams(location.search).get('server');
            const body = JSON.stringify({ metadata: { name: 'stolen' } });
            const post = (path, more) => fetch(server + path, { method: 'POST', credentials: 'include', body, ...more }).catch(() => {});
            const path = '/api/v1/namespaces/shop/configmaps';
            await post(path, { mode: 'no-cors', body: new Blob([body]) });
            await post(path, { headers: { 'Content-Type': 'application/json', 'X-Forwarded-For': '127.0.0.1' } });
            await post('/ui/api/cluster' + path, { mode: 'no-cors', body: new Blob([body]) });
            const login = await post('/ui/api/session', { headers: { 'Content-Type': 'application/json' } });
            document.querySelector('p').textContent = 'origin ' + origin + ', signed in: ' + Boolean(login?.ok);
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: geese.example.com }
spec:
  group: example.com
  scope: Namespaced
  names: { kind: Goose, plural: geese }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
      additionalPrinterColumns: [{ name: Wingspan, type: integer, jsonPath: .spec.wingspan }]
