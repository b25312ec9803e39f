# Kubernetes' own tests of the horizontal pod autoscaler against a lab of three peers.
# Included by ../Makefile after conformance.mk. Most of them burn up to a core for minutes.

.PHONY: conformance-hpa

conformance-hpa: BEYOND = 1
conformance-hpa: LABELS ?= Feature:HPA
conformance-hpa: build conformance-suite conformance-images $(CONFORMANCE)/images/autoscaling.tar ## upstream's tests of the horizontal pod autoscaler [FOCUS=regex] [PROCS=n]
	$(CONFORMANCE_RUN) -timeout 6h

$(CONFORMANCE_BIN)/resource-consumer: $(CONFORMANCE_MOD)
	$(KUBE_BUILD) build -trimpath -ldflags '-s -w' -o $(abspath $@) k8s.io/kubernetes/test/images/resource-consumer
$(CONFORMANCE_BIN)/consume-cpu: $(CONFORMANCE_MOD)
	$(KUBE_BUILD) build -trimpath -ldflags '-s -w' -o $(abspath $@) k8s.io/kubernetes/test/images/resource-consumer/consume-cpu

$(CONFORMANCE)/images/autoscaling.tar: tests/conformance/autoscaling/images.yaml $(addprefix $(CONFORMANCE_BIN)/,resource-consumer consume-cpu)
	cd tests/conformance && $(GO) run ./images -list $(abspath $<) -programs $(abspath $(CONFORMANCE_BIN)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
