# Installing from a checkout. Included by ../Makefile; every path is from the root of the module.

PREFIX ?= /usr/local
# A binary to install in place of building one.
BINARY ?=
FROM_SOURCE = PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' ./provision/fromsource.sh

.PHONY: install install-check uninstall

install: install-check $(if $(BINARY),,build) ## build skein and install it with its unit, man page and completion [PREFIX=/usr/local] [DESTDIR=] [BINARY=]
	@$(FROM_SOURCE) install '$(or $(BINARY),bin/skein)'

install-check:
	@$(FROM_SOURCE) check

uninstall: ## remove what `make install` installed, except for the settings [PREFIX=/usr/local] [DESTDIR=]
	@$(FROM_SOURCE) uninstall
