# Kubernetes' own tests of storage, beyond conformance, against a lab of three peers.
# Included by ../Makefile after conformance.mk and ecosystem.mk, whose programs it uses.

SNAPSHOTTER_DIR = $(shell cd tests/ecosystem/csi && $(GO) list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/$(1))

.PHONY: conformance-storage

conformance-storage: BEYOND = 1
conformance-storage: FOCUS ?= External Storage|CSI Mock|MutableCSINode|PersistentVolumes-local|HostPathType|Volume metrics|PVC? Protection
conformance-storage: LABELS ?= !Alpha && !Disruptive && !/^Provider:/ && !/^Feature:(Windows|SELinux)/
# Those of volume populators need programs of which there are no images here.
conformance-storage: SKIP ?= any volume data source
conformance-storage: build conformance-suite conformance-images $(CONFORMANCE)/images/storage.tar ## upstream's tests of volumes, ours and those of CSI drivers [FOCUS=regex] [PROCS=n]
	$(CONFORMANCE_RUN) -storage-driver $(abspath tests/conformance/storage/driver.yaml) -apply $(abspath tests/conformance/storage) \
		-apply $(call SNAPSHOTTER_DIR,client/v8)/config/crd -apply $(call SNAPSHOTTER_DIR,v8)/deploy/kubernetes/snapshot-controller

$(CONFORMANCE)/images/storage.tar: tests/conformance/storage/images.yaml $(CSI_PROGRAMS) $(ECOSYSTEM)/csidriver
	cd tests/conformance && $(GO) run ./images -list $(abspath $<) -programs $(abspath $(ECOSYSTEM)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
