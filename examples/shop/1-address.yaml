# A shop: two services behind one Ingress, at an address that moves when its machine dies.
#
#   kubectl apply -f examples/shop
#   openssl req -x509 -newkey rsa:2048 -nodes -keyout shop.key -out shop.crt \
#     -subj /CN=shop.example -addext subjectAltName=DNS:shop.example
#   kubectl -n shop create secret tls shop --cert shop.crt --key shop.key
#   bin/skein lab exec p1 -- curl --cacert $PWD/shop.crt --resolve shop.example:443:198.18.0.210 https://shop.example/reservation/7
#
# The address is of the lab's network. On real machines name a free one of theirs, put their network
# into 4-policy.yaml, and load the images of `make images` with `skein image import`.
apiVersion: mesh.skein.dev/v1alpha1
kind: AddressPool
metadata:
  name: shop
spec:
  addresses: [198.18.0.210]
  autoAssign: false
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: shop
  annotations: { mesh.skein.dev/address-pool: shop }
spec:
  controller: skein.dev/ingress
---
apiVersion: v1
kind: Namespace
metadata:
  name: shop
