# Kubernetes' own tests of dynamic resource allocation against a lab of three peers.
# Included by ../Makefile after conformance.mk and ecosystem.mk, whose stand-in for hostpathplugin it uses.

.PHONY: conformance-dra

conformance-dra: BEYOND = 1
conformance-dra: LABELS ?= DRA && !Alpha && !Feature:OffByDefault
# v1.37 serves these versions only when it is told to.
conformance-dra: SKIP ?= with v1beta[12] API
conformance-dra: build conformance-suite conformance-images $(CONFORMANCE)/images/dra.tar ## upstream's tests of dynamic resource allocation [FOCUS=regex] [PROCS=n]
	$(CONFORMANCE_RUN)

$(ECOSYSTEM)/sample-device-plugin: $(CONFORMANCE_MOD)
	$(KUBE_BUILD) build -trimpath -ldflags '-s -w' -o $(abspath $@) k8s.io/kubernetes/test/images/sample-device-plugin

$(CONFORMANCE)/images/dra.tar: tests/conformance/dra/images.yaml $(addprefix $(ECOSYSTEM)/,csidriver sample-device-plugin)
	cd tests/conformance && $(GO) run ./images -list $(abspath $<) -programs $(abspath $(ECOSYSTEM)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
