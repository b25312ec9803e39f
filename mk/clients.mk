# What others have written, against what we have: clients, upstream's rules,
# and bytes at random. Included by ../Makefile; paths are from the module's root.

CLIENTS_DIR  := build/clients
ORACLE_CASES ?= 150
ORACLE_SEED  ?= 1
ORACLE_ONLY  ?=

.PHONY: clients clients-go clients-readymade oracle fuzz

clients: clients-readymade clients-go ## clients of others against a mesh: the next two

clients-readymade: build images ## Python, Ansible, JavaScript, OpenTofu and k9s on a lab; needs micromamba and Node.js [NAMES='python k9s']
	CLIENTS_DIR=$(CLIENTS_DIR) tests/clients/readymade/run.sh $(NAMES)

clients-go: build $(CLIENTS_DIR)/helm $(CLIENTS_DIR)/oldkubectl ## Helm, kubectl, an older kubectl and client-go against a mesh of API-only peers
	cd tests/clients && $(GO) test -count 1 -timeout 30m . -args -skein $(abspath bin/skein) \
		-helm $(abspath $(CLIENTS_DIR)/helm) -oldkubectl $(abspath $(CLIENTS_DIR)/oldkubectl)

$(CLIENTS_DIR)/helm: tests/clients/go.mod
	cd tests/clients && $(GO) build -o $(abspath $@) helm.sh/helm/v4/cmd/helm
$(CLIENTS_DIR)/oldkubectl: tests/clients/oldkubectl/go.mod tests/clients/oldkubectl/main.go
	cd tests/clients/oldkubectl && $(GO) build -o $(abspath $@) .

oracle: ## our rules for every kind beside upstream's own [ORACLE_CASES=n] [ORACLE_SEED=n] [ORACLE_ONLY=regex]
	cd tests/conformance/strategies && $(AS_BUILT) $(GO) test -vet=off -count 1 -timeout 60m . -args \
		-oracle.cases $(ORACLE_CASES) -oracle.seed $(ORACLE_SEED) -oracle.only '$(ORACLE_ONLY)'

fuzz: ## fuzz for FUZZTIME in all, shared among every target [FUZZTIME=10m] [FUZZPROCS=1] [KEEP=1 keeps the corpora]
	GO=$(GO) FUZZTIME=$(FUZZTIME) FUZZPROCS=$(FUZZPROCS) KEEP=$(KEEP) tests/fuzz/fuzz.sh
