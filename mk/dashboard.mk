# The dashboard's assets and its test in a browser. Both need Node.js 20 or newer; `make build` does not.
# Included by ../Makefile; paths are from the module's root.

.PHONY: dashboard browser browser-large lint-web

dashboard: ## build dashboard/assets from dashboard/web, to be committed
	cd dashboard/web && npm ci --silent && npx prettier --log-level warn --write . ../../tests/browser && node build.js

# npm writes this file last.
dashboard/web/node_modules/.package-lock.json: dashboard/web/package-lock.json
	cd dashboard/web && npm ci --silent

lint-web: dashboard/web/node_modules/.package-lock.json
	cd dashboard/web && npx eslint . && npx tsc

browser: build images ## a person's tasks in the dashboard, in Chromium, on a lab of its own [SCREENSHOTS=dir]
	@./provision/deps.sh browser
	cd tests/browser && npm ci --silent && SCREENSHOTS=$(abspath $(SCREENSHOTS)) node --test-reporter spec dashboard.test.js

browser-large: build images ## what lists, searches and the overview take with PODS=50000 pods
	@./provision/deps.sh browser
	cd tests/browser && npm ci --silent && node --test-reporter spec large.test.js
