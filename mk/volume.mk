# The data path of replicated volumes on its real engine. Included by ../Makefile.

.PHONY: test-volumes

test-volumes: ## replicated volumes on qemu-storage-daemon: faults, then speed beside a local volume; needs root
	@./provision/deps.sh volumes
	NIGHTLY=1 $(GOTEST) -race -count 1 ./internal/volume/...
	NIGHTLY=1 $(GOTEST) -run '^$$' -bench . -benchtime 11x ./internal/volume
