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
.PHONY: help deps build client witness images engines up down check test test-cluster test-race test-vm sim chaos chaos-load nightly nightly-tests bench lint lint-go lint-shell vulncheck generate clean list-raced

# The groups of `make help`. A target that is in none of them is a long suite.
DAILY    = up down build check test test-cluster lint generate dashboard clean help
BUILDING = deps programs images engines client witness install uninstall box
RELEASE  = nightly vulncheck release test-packages test-upgrade

help: ## list the targets
	@awk -v groups='Every day=$(DAILY);Build and install=$(BUILDING);Release=$(RELEASE)' -v rest='Long suites and benchmarks' -f mk/help.awk $(MAKEFILE_LIST)

# Who only builds, or starts a lab, is not asked for the tools of the tests.
NEEDS = $(if $(filter-out build programs install up,$(MAKECMDGOALS)),test,$(if $(filter up,$(MAKECMDGOALS)),lab,build))

deps: ## install what the build and the tests need (Debian, as root), or name the packages
	@./provision/deps.sh $(NEEDS)

include mk/programs.mk
include mk/conformance.mk
include mk/clients.mk
include mk/ecosystem.mk
include mk/storage.mk
include mk/volume.mk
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

up: build images ## a cluster of three peers on this machine, ready to use
	@bin/skein lab up --peers 3 --images build/images

down: ## take the cluster of `make up` away
	@bin/skein lab down

# Packages whose tests run containers or a whole cluster: one at a time, alone.
CONTAINERS = ./engine ./kubelet/real ./lab
CLUSTERS = ./tests/compat ./tests/e2e
# Packages whose tests link the whole API server, or simulate a cluster. The race detector makes them
# several times slower to compile and to run, so only `make test-race` gives it to them.
HEAVY = . ./tests/sim $$($(GO) list -test -f '$(LINKS_SERVER)' ./... | sed -n 's/\.test$$//p')
LINKS_SERVER = {{range .Deps}}{{if eq . "k8s.io/apiextensions-apiserver/pkg/apiserver"}}{{$$.ImportPath}}{{end}}{{end}}
# Others whose tests take long, which `make check` leaves out too.
SLOW = ./guard ./raftstore ./tests/...
# Lint vets; go test would do so again, with all that we depend on: minutes.
GOTEST = $(GO) test -vet=off -timeout 40m
# Tests wait for much of their time, so one more package runs than there are cores.
AT_ONCE = -p $$(($$(nproc) + 1))
# $(call select,PATTERNS,EXCEPT) lists the packages with tests that match the first patterns and not the second.
select = $$($(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1) | grep -vxF "$$($(GO) list $(2))")

check: lint ## lint, then the short tests; needs no root
	$(AS_BUILT) $(GOTEST) $(AT_ONCE) -short . $(call select,./...,$(CONTAINERS) $(HEAVY) $(SLOW))

# daemon and raftstore are the slowest, so they start first. gossip runs twice: few of its seeds run under the race detector.
test: build images ## all tests that need no containers; the light ones with the race detector
	$(AS_BUILT) SKEIN_SIM_SEEDS=20 $(GOTEST) $(AT_ONCE) ./daemon ./gossip $(call select,$(HEAVY),$(CONTAINERS) $(CLUSTERS))
	$(GOTEST) $(AT_ONCE) -race ./raftstore $(call select,./...,$(CONTAINERS) $(CLUSTERS) $(HEAVY))

test-cluster: build images engines ## the tests that run containers or a whole cluster, one package at a time
	$(AS_BUILT) $(GOTEST) -count 1 -p 1 $(CLUSTERS) ./kubelet/real
	$(GOTEST) -race -count 1 -p 1 ./engine ./lab

test-race: build images ## with the race detector, the tests that `make test` and `make test-cluster` run without it
	$(GOTEST) -race $(call select,$(HEAVY),$(CONTAINERS) $(CLUSTERS))
	$(GOTEST) -race -count 1 ./kubelet/real

test-vm: RUN ?= TestVM
test-vm: build images ## stock Debian servers in QEMU: firewalls, Docker, power cuts, IPVS, volumes [RUN=TestVMStockServer]
	$(GO) test -vet=off -count 1 -timeout 6h -tags vm -run $(RUN) -v ./tests/vm

sim: ## SEEDS=500 histories of simulated clusters under faults
	SKEIN_SIM_SEEDS=$(or $(SEEDS),500) $(GOTEST) -timeout 8h ./tests/sim -run TestHistories
	SKEIN_SIM_SEEDS=10000 $(GOTEST) ./internal/volume/replica

chaos: build images ## faults for MINUTES=30 on a lab of five peers in use; SEED=n has the same ones again
	$(AS_BUILT) $(GO) run ./tests/chaos -minutes $(or $(MINUTES),30) $(if $(SEED),-seed $(SEED))

chaos-load: build images ## pods and clients that take all CPU, disk and memory of three peers, for MINUTES=30
	$(AS_BUILT) $(GO) run ./tests/chaos -load -peers 3 -minutes $(or $(MINUTES),30)

# On two cores they take many hours; docs/reference/conformance.md has the result of each.
PARTS ?= test-race sim test-volumes test-vm docs-test oracle clients ecosystem gateway ingress-oracle clusterset flannel conformance conformance-ipvs conformance-loadbalancer conformance-storage \
	conformance-dra chaos chaos-load browser browser-large test-packages test-upgrade test-vagrant test-provisioning nightly-tests

nightly: ## what is too long for CI: run it before a release; a part that fails stops no other [PARTS=...]
	$(MAKE) -k $(PARTS)

nightly-tests: build images ## the Go tests that are too long for CI
	$(MAKE) oracle ORACLE_CASES=1 && $(GOTEST) -count 1 ./apiserver/bootstrap # our roles against upstream's, whose source the oracle brings
	NIGHTLY=1 $(GOTEST) -run TestLargeMesh ./gossip
	NIGHTLY=1 $(GOTEST) -timeout 10m -count 1 -run TestAHumanWhoIsWrong ./tests/e2e # it shows that the test of fencing would see two writers
	$(AS_BUILT) $(GO) run ./tests/chaos -unfenced # and so would chaos
	NIGHTLY=1 $(GOTEST) -count 1 -run 'AnUpgradeLoses|TheCurves|TheShop|WithAWitness|EnoughFullPeers|VirtualAddress|LogsOfADeadPeer|NodeGroup|OfACloud|CloudController|NoDeviceIsGivenTwice' ./tests/e2e
	NIGHTLY=1 FIVE_PEERS=1 $(GOTEST) -timeout 15m -count 1 -run TestAnUpgradeLoses ./tests/e2e
	NIGHTLY=1 $(GOTEST) -timeout 20m -count 1 -run TestPodNetwork ./tests/e2e # labs of their own: IPv6, dual-stack, a cloud, another CNI
	./provision/deps.sh syslog && NIGHTLY=1 $(GOTEST) -count 1 -run TestRsyslog ./logs/forward
	./provision/servers.sh build/servers && NIGHTLY=1 SERVERS=$(abspath build/servers) $(GOTEST) -count 1 -run TestReal ./monitor/rules ./backup
	NIGHTLY=1 $(GOTEST) -timeout 20m -count 1 ./tests/greedy
	cd tests/logstores && $(GOTEST) -count 1 .
	cd tests/promql && $(GOTEST) -count 1 .

bench: build images ## figures: start, pods, memory, idle writes, requests, DNS
	$(GO) run ./tests/bench

lint: ## go mod tidy, shellcheck, eslint, tsc and golangci-lint
	@./provision/deps.sh lint
	$(GO) mod tidy -diff
	$(MAKE) --no-print-directory lint-shell lint-web lint-go

lint-go:
	$(AS_BUILT) $$($(GO) tool -modfile=tools/go.mod -n golangci-lint) run ./...

lint-shell:
	git ls-files '*.sh' .ci/run ':!tests/fuzz/fuzz.sh' | xargs shellcheck -x

vulncheck: ## known vulnerabilities in the code that we call; needs the network
	$(AS_BUILT) $$($(GO) tool -modfile=tools/vulncheck/go.mod -n govulncheck) ./cmd/...

generate: ## generated code, to be committed
	./provision/generate.sh

clean: ## remove what was built
	rm -rf bin build engine/programs/bin/*.gz

# .ci/run compiles them while it waits for other tests.
list-raced:
	@echo ./engine ./lab $(call select,./...,$(CONTAINERS) $(CLUSTERS) $(HEAVY))
