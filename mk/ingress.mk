# The table of ingress/sites_test.go through Skein, Debian's nginx and conda-forge's Traefik, all on the loopback.
# Included by ../Makefile; paths are from the module's root.

INGRESS_ORACLE := build/ingress-oracle
ORACLE_NGINX   := $(INGRESS_ORACLE)/nginx/usr/sbin/nginx
ORACLE_TRAEFIK := $(INGRESS_ORACLE)/traefik/bin/traefik

.PHONY: ingress-oracle

ingress-oracle: $(ORACLE_NGINX) $(ORACLE_TRAEFIK) ## the same Ingresses and requests through Skein, nginx and Traefik; needs Debian and micromamba
	NIGHTLY=1 NGINX=$(abspath $(ORACLE_NGINX)) TRAEFIK=$(abspath $(ORACLE_TRAEFIK)) $(AS_BUILT) $(GO) test -vet=off -count 1 -v -run 'TestOracle|FareAsWithIngressNginx' ./ingress

# It is only unpacked: installed, it would start a service on port 80.
$(ORACLE_NGINX):
	mkdir -p $(INGRESS_ORACLE) && cd $(INGRESS_ORACLE) && rm -f nginx_*.deb && \
		{ apt-get download -qq nginx || { apt-get update -q && apt-get download -qq nginx; }; } && dpkg-deb -x nginx_*.deb nginx

# The table records where this version differs.
$(ORACLE_TRAEFIK):
	@command -v micromamba >/dev/null || { echo 'install micromamba, which fetches Traefik from conda-forge' >&2; exit 1; }
	micromamba create -y -q -p $(abspath $(INGRESS_ORACLE))/traefik --override-channels -c conda-forge traefik=3.7.1
