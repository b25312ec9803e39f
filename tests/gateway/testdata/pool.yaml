apiVersion: mesh.skein.dev/v1alpha1
kind: AddressPool
metadata: {name: gateways}
spec: {addresses: [198.18.0.128-198.18.0.250]}
