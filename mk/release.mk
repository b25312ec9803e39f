# Releases. Included by ../Makefile; every path is from the root of the module.

COMMIT  ?= HEAD
ARCHES  ?= amd64 arm64
CLIENTS ?= darwin/amd64 darwin/arm64 windows/amd64
# Flags for the compiler get into the programs' build IDs: only builds with the same ones are equal.
export RELEASE_GOFLAGS ?=

.PHONY: release version test-packages test-upgrade docs-test

release: ## programs, packages, image, SBOM, air-gap bundle and clients of a commit, into build/release [COMMIT=HEAD] [ARCHES='amd64 arm64'] [CLIENTS=]
	@./provision/deps.sh release $(ARCHES)
	rm -rf build/release && RELEASE_CLIENTS='$(CLIENTS)' ./provision/release.sh build/release $(COMMIT) $(ARCHES)

version:
	@echo $(VERSION)

test-packages: FROM ?= HEAD~1
test-packages: ## install, reboot, upgrade from the package of a commit and go back, on fresh Debians with systemd [FROM=HEAD~1]
	@./provision/deps.sh packages
	FROM=$(FROM) $(GO) test -vet=off -count 1 -timeout 90m -tags packages -v ./tests/packages

test-upgrade: FROM ?= 6d565e0c
test-upgrade: build images ## upgrade three peers and a worker from a release, while a client writes [FROM=COMMIT]
	$(MAKE) build/skein-$(FROM)
	SKEIN_RELEASE=$(CURDIR)/build/skein-$(FROM) $(GOTEST) -count 1 -timeout 20m -run TestAnUpgradeFromARelease -v ./tests/compat

build/skein-%:
	rm -rf $@.src && git clone --quiet --shared --no-checkout . $@.src && git -C $@.src checkout --quiet --detach $*
	$(MAKE) -C $@.src build && mv $@.src/bin/skein $@ && rm -rf $@.src

docs-test: RUN ?= TestThePages
docs-test: ## the commands that the pages mark as a shell's, on a fresh Debian and in labs [RUN=FreshDebian]
	@./provision/deps.sh packages
	$(GO) test -vet=off -count 1 -timeout 60m -tags packages -run $(RUN) -v ./tests/packages
