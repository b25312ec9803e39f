# The shop grows with its load, and needs nothing installed for that:
#
#   kubectl apply -f examples/shop/autoscaling   # after examples/shop
#   bin/skein lab exec p1 -- curl -sk --rate 200/s --resolve shop.example:443:198.18.0.210 'https://shop.example/[1-30000]' >/dev/null &
#   kubectl -n shop get hpa --watch
#   skein logs -n shop --search answered   # also what pods said that are gone again
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: { name: catalog, namespace: shop }
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: catalog }
  minReplicas: 2
  maxReplicas: 4
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 60 }
  behavior:
    scaleDown: { stabilizationWindowSeconds: 15 } # to be watched; the default is five minutes
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: { name: reservation, namespace: shop }
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: reservation }
  minReplicas: 2
  maxReplicas: 4
  metrics:
    - type: Object # the requests that the Ingress has under way to the Service, on all peers
      object:
        describedObject: { apiVersion: v1, kind: Service, name: reservation }
        metric: { name: connections }
        target: { type: AverageValue, averageValue: "2" }
  behavior:
    scaleDown: { stabilizationWindowSeconds: 15 }
