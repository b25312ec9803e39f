# Two linked labs: the conformance suite of the Multi-Cluster Services API, and what accidents do to a link.
# Included by ../Makefile; paths are from the module's root.

CLUSTERSET := build/clusterset

.PHONY: clusterset

clusterset: build images $(CLUSTERSET)/images.tar ## two linked labs: the conformance suite of mcs-api, spread Deployments, the loss of one [ONLY=regex]
	cd tests/clusterset && $(AS_BUILT) $(GO) test -vet=off -count 1 -timeout 40m -v -run '$(ONLY)' . \
		-args -skein $(abspath bin/skein) -build $(abspath build) $(CLUSTERSET_FLAGS)

$(CLUSTERSET)/images.tar: tests/clusterset/images.yaml $(wildcard tests/conformance/images/*.go)
	mkdir -p $(CLUSTERSET) && cd tests/conformance && $(AS_BUILT) $(GO) run ./images -list $(abspath $<) -programs $(abspath $(CLUSTERSET)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
