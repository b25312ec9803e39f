# Every target is one line of what it does; `make` alone lists them.
GO      ?= go
# sudo resets PATH, and Go's own installer puts it here.
export PATH := $(PATH):/usr/local/go/bin
VERSION ?= v1.37.2+skein.$(shell git rev-parse --short=12 HEAD 2>/dev/null || echo dev)
# kubectl and client-go each tell the version from a place of their own.
KUBE_VERSION = $(foreach p,component-base/version client-go/pkg/version,\
	-X k8s.io/$(p).gitVersion=$(VERSION) -X k8s.io/$(p).gitMajor=1 -X k8s.io/$(p).gitMinor=37 \
	-X k8s.io/$(p).gitCommit=$(shell git rev-parse HEAD 2>/dev/null) -X k8s.io/$(p).gitTreeState=$(if $(shell git status --porcelain 2>/dev/null),dirty,clean) \
	-X k8s.io/$(p).buildDate=$(shell TZ=UTC git show -s --date=format-local:%Y-%m-%dT%H:%M:%SZ --format=%cd 2>/dev/null))
LDFLAGS  = -s -w -X main.version=$(VERSION) $(KUBE_VERSION)
# Go's cache has the libraries as the program was built; other settings compile them all again.
AS_BUILT = CGO_ENABLED=0 GOFLAGS="$$($(GO) env GOFLAGS) -trimpath"

.DEFAULT_GOAL := help
.PHONY: help deps build client witness images engines up down test test-vm sim chaos chaos-load nightly nightly-tests bench lint generate clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 14

# Who only builds, or starts a lab, is not asked for the tools of the tests.
NEEDS = $(if $(filter-out build programs install up,$(MAKECMDGOALS)),test,$(if $(filter up,$(MAKECMDGOALS)),lab,build))

deps: ## install what the build and the tests need (Debian, as root), or name the packages
	@./provision/deps.sh $(NEEDS)

include mk/programs.mk
include mk/conformance.mk
include mk/clients.mk
include mk/ecosystem.mk
include mk/storage.mk
include mk/dra.mk
include mk/autoscaling.mk
include mk/gateway.mk
include mk/ingress.mk
include mk/clusterset.mk
include mk/versus.mk
include mk/flannel.mk
include mk/dashboard.mk
include mk/release.mk
include mk/install.mk
include mk/vagrant.mk

build: deps programs ## build bin/skein with its programs
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/skein ./cmd/skein

client: ## build bin/skein-client-OS-ARCH, without the daemon, for this machine or another [GOOS=darwin GOARCH=arm64]
	CGO_ENABLED=0 $(GO) build -trimpath -tags clientonly -ldflags '$(LDFLAGS)' \
		-o "bin/skein-client-$$($(GO) env GOOS)-$$($(GO) env GOARCH)$$($(GO) env GOEXE)" ./cmd/skein

witness: ARCH ?= arm64
witness: ## build bin/skein-arm64, or that of another ARCH, which is good for `skein witness` only
	CGO_ENABLED=0 GOARCH=$(ARCH) $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/skein-$(ARCH) ./cmd/skein

images: deps ## build the example images into build/images
	$(AS_BUILT) $(GO) run ./examples/images build/images

engines: ## unpack Debian's containerd into build/engines, for the test of --runtime-endpoint
	@./provision/deps.sh engines build/engines

up: build images ## a mesh of three peers on this machine, ready to use
	@bin/skein lab up --peers 3 --images build/images

down: ## take the mesh of `make up` away
	@bin/skein lab down

# Packages whose tests run containers or a whole mesh: one at a time, alone.
ALONE = ./engine ./kubelet/real ./lab ./tests/compat ./tests/e2e
# The race detector makes these many times slower; `make nightly` runs them with it.
UNRACED = . ./apiserver ./cli
# Lint vets; go test would do so again, with all that we depend on: minutes.
GOTEST = $(GO) test -vet=off

test: build images engines ## all tests, most with the race detector; those that run containers or a mesh last, one at a time
	$(GOTEST) -race -timeout 40m $$($(GO) list ./... | grep -vxF "$$($(GO) list $(ALONE) $(UNRACED))")
	$(AS_BUILT) $(GOTEST) -timeout 40m $(UNRACED)
	$(AS_BUILT) $(GOTEST) ./gossip # all its seeds; few of them run under the race detector
	$(AS_BUILT) $(GOTEST) ./tests/sim -run TestHistories # likewise
	$(GOTEST) -race -timeout 40m -count 1 -p 1 $(ALONE)

test-vm: RUN ?= TestVM
test-vm: build images ## stock Debian servers in QEMU: firewalls, Docker, power cuts, IPVS, volumes [RUN=TestVMStockServer]
	$(GO) test -vet=off -count 1 -timeout 6h -tags vm -run $(RUN) -v ./tests/vm

sim: ## SEEDS=500 histories of simulated meshes under faults
	SKEIN_SIM_SEEDS=$(or $(SEEDS),500) $(GOTEST) -timeout 8h ./tests/sim -run TestHistories

chaos: build images ## faults for MINUTES=30 on a lab of five peers in use; SEED=n has the same ones again
	$(AS_BUILT) $(GO) run ./tests/chaos -minutes $(or $(MINUTES),30) $(if $(SEED),-seed $(SEED))

chaos-load: build images ## pods and clients that take all CPU, disk and memory of three peers, for MINUTES=30
	$(AS_BUILT) $(GO) run ./tests/chaos -load -peers 3 -minutes $(or $(MINUTES),30)

# On two cores they take many hours; docs/conformance.md has the result of each.
PARTS ?= test-vm docs-test oracle clients ecosystem gateway ingress-oracle clusterset flannel conformance conformance-ipvs conformance-loadbalancer conformance-storage \
	conformance-dra chaos chaos-load browser browser-large test-packages test-upgrade test-vagrant test-provisioning nightly-tests

nightly: ## what is too long for CI: run it before a release; a part that fails stops no other [PARTS=...]
	$(MAKE) -k $(PARTS)

nightly-tests: build images ## the Go tests that are too long for CI
	$(MAKE) oracle ORACLE_CASES=1 && $(GOTEST) -count 1 ./apiserver/bootstrap # our roles against upstream's, whose source the oracle brings
	$(GOTEST) -race -timeout 40m $(UNRACED)
	NIGHTLY=1 $(GOTEST) -run TestLargeMesh ./gossip
	NIGHTLY=1 $(GOTEST) -timeout 10m -count 1 -run TestAHumanWhoIsWrong ./tests/e2e # it shows that the test of fencing would see two writers
	$(AS_BUILT) $(GO) run ./tests/chaos -unfenced # and so would chaos
	NIGHTLY=1 $(GOTEST) -timeout 40m -count 1 -run 'AnUpgradeLoses|TheCurves|TheShop|WithAWitness|EnoughFullPeers|VirtualAddress|LogsOfADeadPeer|NodeGroup|OfACloud|CloudController|NoDeviceIsGivenTwice' ./tests/e2e
	NIGHTLY=1 FIVE_PEERS=1 $(GOTEST) -timeout 15m -count 1 -run TestAnUpgradeLoses ./tests/e2e
	NIGHTLY=1 $(GOTEST) -timeout 20m -count 1 -run TestPodNetwork ./tests/e2e # labs of their own: IPv6, dual-stack, a cloud, another CNI
	./provision/deps.sh syslog && NIGHTLY=1 $(GOTEST) -count 1 -run TestRsyslog ./logs/forward
	./provision/servers.sh build/servers && NIGHTLY=1 SERVERS=$(abspath build/servers) $(GOTEST) -count 1 -run TestReal ./monitor/rules ./backup
	NIGHTLY=1 $(GOTEST) -timeout 20m -count 1 ./tests/greedy
	cd tests/logstores && $(GOTEST) -count 1 .
	cd tests/promql && $(GOTEST) -count 1 .

bench: build images ## figures: start, pods, memory, idle writes, requests, DNS
	$(GO) run ./tests/bench

lint: ## golangci-lint with the project's list
	$(AS_BUILT) $$($(GO) tool -modfile=tools/go.mod -n golangci-lint) run ./...

generate: ## generated code, to be committed
	./provision/generate.sh

clean: ## remove what was built
	rm -rf bin build engine/programs/bin/*.gz
