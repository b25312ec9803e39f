apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: shop, namespace: shop }
spec:
  ingressClassName: shop
  tls: [{ hosts: [shop.example], secretName: shop }]
  rules:
    - host: shop.example
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: catalog, port: { name: http } }
          - path: /reservation
            pathType: Prefix
            backend:
              service: { name: reservation, port: { name: http } }
