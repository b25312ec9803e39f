# Flannel takes the pods of a lab over, and gives them back.
# Included by ../Makefile after conformance.mk; paths are from the module's root.

FLANNEL := build/flannel

.PHONY: flannel

flannel: build images $(FLANNEL)/images.tar ## Flannel and the CNI project's plugins take the pods of a lab over, and give them back
	NIGHTLY=1 $(AS_BUILT) $(GO) test -vet=off -timeout 20m -count 1 -v -run TestFlannel ./tests/e2e

$(FLANNEL)/flanneld: tests/flannel/go.mod tests/flannel/go.sum
	@mkdir -p $(FLANNEL) && touch $(FLANNEL)/go.mod # so that ./... has not what is there
	cd tests/flannel && $(GO) mod download github.com/flannel-io/flannel && \
		grep -vE 'backend/(tencentvpc|udp)' "$$($(GO) list -m -f '{{.Dir}}' github.com/flannel-io/flannel)/main.go" >$(abspath $(FLANNEL))/main.go
	cd tests/flannel && $(AS_BUILT) $(GO) build -ldflags '-s -w' -o $(abspath $@) $(abspath $(FLANNEL))/main.go

$(FLANNEL)/images.tar: tests/flannel/images.yaml $(wildcard tests/conformance/images/*.go) $(FLANNEL)/flanneld
	cd tests/conformance && $(AS_BUILT) $(GO) run ./images -list $(abspath $<) -programs $(abspath $(FLANNEL)) \
		-cache $(abspath $(CONFORMANCE)/debian) -out $(abspath $@)
