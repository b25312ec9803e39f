# The Gateway API's conformance suite, gRPC's interoperability tests and h2spec against a lab.
# Included by ../Makefile; paths are from the module's root.

GATEWAY      := build/gateway
GATEWAY_MOD  := tests/gateway/go.mod tests/gateway/go.sum
GATEWAY_TEST  = cd tests/gateway && $(AS_BUILT) $(GO) test -vet=off -count 1 -timeout 60m -v
GATEWAY_ARGS  = -args -skein $(abspath bin/skein) -images $(abspath $(GATEWAY)/images.tar) \
	-crds $(shell $(GO) list -m -f '{{.Dir}}' sigs.k8s.io/gateway-api)/config/crd/standard $(GATEWAY_FLAGS)

.PHONY: gateway gateway-bench

gateway: build $(GATEWAY)/images.tar $(GATEWAY)/h2spec ## the Gateway API's conformance suite, gRPC interop and h2spec on a lab [ONLY=regex]
	$(GATEWAY_TEST) -run '$(ONLY)' . $(GATEWAY_ARGS) -h2spec $(abspath $(GATEWAY)/h2spec) \
		-version $(VERSION) -report-output $(abspath $(GATEWAY)/report.yaml)

gateway-bench: build $(GATEWAY)/images.tar ## a Gateway beside Caddy and nginx; needs both, and wrk [CADDY=path]
	$(GATEWAY_TEST) -run '^$$' -bench . -benchtime 1x . $(GATEWAY_ARGS) -peers 1 -caddy $(or $(CADDY),caddy)

$(addprefix $(GATEWAY)/,echo-basic h2spec backend) &: $(GATEWAY_MOD) tests/gateway/backend/main.go
	cd tests/gateway && GOBIN=$(abspath $(GATEWAY)) $(AS_BUILT) $(GO) install -ldflags '-s -w' tool ./backend
$(GATEWAY)/coredns: $(wildcard tests/conformance/coredns/*)
	cd tests/conformance/coredns && $(AS_BUILT) $(GO) build -ldflags '-s -w' -o $(abspath $@) .

$(GATEWAY)/images.tar: tests/gateway/images.yaml $(wildcard tests/conformance/images/*.go) $(addprefix $(GATEWAY)/,echo-basic backend coredns)
	cd tests/conformance && $(AS_BUILT) $(GO) run ./images -list $(abspath $<) -programs $(abspath $(GATEWAY)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
