# Programs of others, unmodified, in pods of a lab of three peers.
# Included by ../Makefile; paths are from the module's root. Each program is
# built once for each state of its module.

ECOSYSTEM          := build/ecosystem
ECOSYSTEM_MOD      := tests/ecosystem/go.mod tests/ecosystem/go.sum
ECOSYSTEM_LDFLAGS   = -s -w
ECOSYSTEM_BUILD     = CGO_ENABLED=0 nice $(GO) build -trimpath -ldflags '$(ECOSYSTEM_LDFLAGS)' -o $(abspath $@)
# Programs built with the very libraries that their own modules name.
ECOSYSTEM_INSTALL   = GOBIN=$(abspath $(ECOSYSTEM)) CGO_ENABLED=0 nice $(GO) install -trimpath -ldflags '$(ECOSYSTEM_LDFLAGS)'
# What CSI drivers bring along, and cert-manager's driver, whose package is called cmd.
CSI_PROGRAMS       := $(addprefix $(ECOSYSTEM)/,cmd csi-attacher csi-node-driver-registrar csi-provisioner csi-resizer csi-snapshotter livenessprobe snapshot-controller)
ECOSYSTEM_PROGRAMS := $(addprefix $(ECOSYSTEM)/,kube-state-metrics cert-manager csidriver metrics-server prometheus) $(CSI_PROGRAMS)
ONLY               ?= .

.PHONY: ecosystem

ecosystem: build $(CLIENTS_DIR)/helm $(ECOSYSTEM)/images.tar ## charts and programs of others, unmodified, on a lab of three peers [ONLY=regex]
	cd tests/ecosystem && $(GO) test -vet=off -count 1 -parallel 1 -timeout 90m -v -run 'TestScripts/scripts/$(ONLY)' . -args \
		-skein $(abspath bin/skein) -helm $(abspath $(CLIENTS_DIR)/helm) -images $(abspath $(ECOSYSTEM)/images.tar)

$(ECOSYSTEM)/kube-state-metrics: $(ECOSYSTEM_MOD)
	cd tests/ecosystem && $(ECOSYSTEM_BUILD) k8s.io/kube-state-metrics/v2
$(ECOSYSTEM)/cert-manager: $(ECOSYSTEM_MOD) $(wildcard tests/ecosystem/cert-manager/*)
	cd tests/ecosystem && $(ECOSYSTEM_BUILD) github.com/cert-manager/cert-manager/skein
$(ECOSYSTEM)/metrics-server: mk/ecosystem.mk
	$(ECOSYSTEM_INSTALL) sigs.k8s.io/metrics-server/cmd/metrics-server@v0.8.1
# Of the systems in which Prometheus finds its targets only Kubernetes: the others have
# libraries that take longer to build than all else.
$(ECOSYSTEM)/prometheus: $(wildcard tests/ecosystem/prometheus/*)
	cd tests/ecosystem/prometheus && $(ECOSYSTEM_BUILD) -tags remove_all_sd,enable_kubernetes_sd github.com/prometheus/prometheus/cmd/prometheus
# A CSI driver that does not tell its version is refused.
$(CSI_PROGRAMS): ECOSYSTEM_LDFLAGS += -X github.com/cert-manager/csi-driver/internal/version.AppVersion=v0.16.1
$(CSI_PROGRAMS) &: tests/ecosystem/csi/go.mod tests/ecosystem/csi/go.sum
	cd tests/ecosystem/csi && $(ECOSYSTEM_INSTALL) tool
$(ECOSYSTEM)/csidriver: $(CONFORMANCE_MOD) $(wildcard tests/conformance/csidriver/*.go)
	cd tests/conformance && $(ECOSYSTEM_BUILD) ./csidriver

$(ECOSYSTEM)/images.tar: tests/ecosystem/images.yaml $(wildcard tests/conformance/images/*.go) $(ECOSYSTEM_PROGRAMS)
	cd tests/conformance && $(GO) run ./images -list $(abspath $<) -programs $(abspath $(ECOSYSTEM)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
