// Package gateway tests the peers' Gateways and Ingresses from outside of a lab with the programs of
// others: the Gateway API's conformance suite, gRPC's interoperability tests and h2spec; and measures
// them beside Caddy and nginx. `make gateway` and `make gateway-bench` run it.
package gateway
