# Vagrant, cloud-init and Ansible. Included by ../Makefile; every path is from the root of the module.

# tests/vm/qemu.go explains these.
EMULATED_KERNEL := quiet mitigations=off random.trust_cpu=on no_timer_check tsc=reliable norandmaps init_on_alloc=0 nowatchdog

.PHONY: box test-vagrant test-provisioning

box: ## build a Debian box for `vagrant up` with libvirt, from the package mirror (as root)
	./provision/vagrant/box.sh build/vm build/debian.box

test-vagrant: build images ## run the Vagrantfile with libvirt and emulated guests: join, lose a machine, halt, resume, grow
	@./provision/deps.sh vagrant
	./provision/vagrant/box.sh build/vm build/emulated.box '$(EMULATED_KERNEL)'
	rm -rf build/vagrant
	$(GO) test -vet=off -count 1 -timeout 3h -tags vagrant -exec '$(CURDIR)/tests/vagrant/sandbox.sh $(CURDIR)/build/vagrant' -v ./tests/vagrant
	rm -rf build/vagrant

test-provisioning: ## run the Ansible playbook and the cloud-init recipe on emulated guests [RELEASE=DIRECTORY]
	@./provision/deps.sh ansible
	RELEASE=$(RELEASE) $(GO) test -vet=off -count 1 -timeout 3h -tags vm -v ./tests/provisioning
