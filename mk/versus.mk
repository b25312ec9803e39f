# Skein and upstream's control plane, measured in turn on this machine.
# Included by ../Makefile; paths are from the module's root.

VERSUS := build/versus

.PHONY: versus

versus: build images $(addprefix $(VERSUS)/,etcd kube-apiserver kube-controller-manager kube-scheduler) ## upstream and Skein in turn, into docs/reference/performance.md (20 minutes) [VERSUS_FLAGS=-h]
	$(AS_BUILT) $(GO) run ./tests/bench versus $(or $(VERSUS_FLAGS),-page docs/reference/performance.md)

$(VERSUS)/kube-%: tests/conformance/go.mod
	$(KUBE_BUILD) build -trimpath -ldflags '$(KUBE_LDFLAGS)' -o $(abspath $@) k8s.io/kubernetes/cmd/kube-$*

$(VERSUS)/etcd: tests/conformance/go.mod
	$(KUBE_BUILD) build -trimpath -ldflags '-s -w' -o $(abspath $@) go.etcd.io/etcd/server/v3
