# Two commands matter to a newcomer: make demo, make test.
SHELL := /bin/bash
GO ?= go
# The release of Go that go.mod names, also where an older one is installed.
export GOTOOLCHAIN := auto
BUILD := build
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X main.version=$(VERSION)
LINT := $(GO) tool -modfile=scripts/tools/lint/go.mod golangci-lint

.PHONY: help
help: ## show this list
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-10s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## build the binary into build/muster; TAGS=gcs adds Google's buckets, as packages and images have them
	@mkdir -p $(BUILD)
	CGO_ENABLED=0 $(GO) build -trimpath -tags '$(TAGS)' -ldflags '$(LDFLAGS)' -o $(BUILD)/muster ./cmd/muster

ARCHITECTURES := amd64 arm64
# Files in packages and images have the time of the commit, so that each build gives the same ones.
EPOCH = SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$$(git log -1 --format=%ct 2>/dev/null)}

.PHONY: $(ARCHITECTURES:%=linux-%)
$(ARCHITECTURES:%=linux-%): linux-%:
	CGO_ENABLED=0 GOOS=linux GOARCH=$* $(GO) build -trimpath -tags gcs -ldflags '$(LDFLAGS)' -o $(BUILD)/$@/muster ./cmd/muster

.PHONY: packages
packages: $(ARCHITECTURES:%=linux-%) ## deb, rpm and tar.gz for amd64 and arm64, with checksums, in build/packages
	$(EPOCH) $(GO) run ./scripts/packages --version $(VERSION) --out $(BUILD)/packages $(foreach a,$(ARCHITECTURES),$a=$(BUILD)/linux-$a/muster)

.PHONY: image
image: $(ARCHITECTURES:%=linux-%) ## container images for amd64 and arm64 as OCI archives, in build/image
	@mkdir -p $(BUILD)/image
	@for a in $(ARCHITECTURES); do \
		$(EPOCH) $(GO) -C scripts/tools/image run . --arch $$a --version $(VERSION) --binary $(CURDIR)/$(BUILD)/linux-$$a/muster --out $(CURDIR)/$(BUILD)/image/muster-$(VERSION)-linux-$$a.tar || exit; \
	done
	@ls $(BUILD)/image

.PHONY: demo
demo: build ## three nodes on this machine with live samples; DURATION=60s ends by itself
	@$(BUILD)/muster demo $(if $(DURATION),--duration $(DURATION))

.PHONY: test-short
test-short: ## unit tests, for the edit loop
	$(GO) test -vet=off -short ./...

.PHONY: test
test: ## also cluster stories on a virtual clock, a short life and the real binary; needs only Go
	$(GO) test -timeout 30m ./...

.PHONY: test-all
test-all: build ## also the race detector, real processes and senders, browser, packages, containers and old releases; installs what it needs
	@[ "$$(id -u)" = 0 ] && command -v dpkg >/dev/null || echo "packages, containers and examples for new machines cannot be tested: that needs root and dpkg" >&2
	@scripts/toolchain.sh
	@scripts/programs.sh $(BUILD) prometheus promtool haproxy nginx chromium
	@scripts/packages/machine.sh $(BUILD)/machine
	PATH="$(CURDIR)/$(BUILD)/bin:$$PATH" MUSTER_BINARY=$(CURDIR)/$(BUILD)/muster GORACE=atexit_sleep_ms=0 $(GO) test -vet=off -race -tags integration -timeout 60m ./...
	$(GO) test -vet=off -tags gcs -run Provider ./ship

.PHONY: life
life: ## whole nodes live through faults on a virtual clock; SEEDS=2 SEED=1 DAYS=7 JOBS=2; LIFE="-production -nodes 3 -actions kill,partition -logs"
	$(GO) test -vet=off -c -o $(BUILD)/life ./scripts/life
	seq $(or $(SEED),1) $$(($(or $(SEED),1) + $(or $(SEEDS),2) - 1)) | GOMAXPROCS=1 GODEBUG=madvdontneed=0 xargs -P $(or $(JOBS),2) -I{} $(BUILD)/life -test.run '^TestLife$$' -test.v -seed {} -days $(or $(DAYS),7) $(LIFE)

.PHONY: check
check: format vet lint vulnerabilities generated ## format, vet, lint, known vulnerabilities, generated code current, floors
	$(GO) test -run 'TestImports|TestFiles' .

.PHONY: format
format: ## fail where a file is not formatted
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not formatted:"; echo "$$out"; exit 1; fi

.PHONY: vet
vet: ## go vet
	$(GO) vet -tags integration,thanos ./...

.PHONY: lint
lint: ## golangci-lint, the pinned release
	$(LINT) run ./...
	$(GO) -C scripts/tools/console run . --check $(CURDIR)/api/console/web/app.js

.PHONY: vulnerabilities
vulnerabilities: ## known vulnerabilities in the code that the program calls
	@scripts/vulncheck.sh

.PHONY: fix
fix: ## format and fix what the linters can
	$(LINT) fmt ./...
	$(LINT) run --fix ./...

.PHONY: generate
generate: ## regenerate the Go code of proto/ and docs/reference.md
	$(GO) -C scripts/tools run ./protogen
	$(GO) run ./scripts/reference

.PHONY: generated
generated: generate ## fail if a generated file is not current
	@if [ -n "$$(git status --porcelain -- proto docs/reference.md)" ]; then echo "generated files are not current: run make generate and commit"; git status --short -- proto docs/reference.md; exit 1; fi

.PHONY: libraries
libraries: ## bundle the libraries of the console's page again, after a change in scripts/tools/console; needs npm
	cd scripts/tools/console && npm ci
	$(GO) -C scripts/tools/console run . --out $(CURDIR)/api/console/web/lib

.PHONY: poison
poison: ## the write path's tests in a build that overwrites whatever goes back to a pool
	$(GO) test -race -tags poison -timeout 10m ./ingest/...

BENCH_FLAGS = --muster $(BUILD)/muster $(if $(NODES),--nodes $(NODES)) $(if $(SERIES),--series $(SERIES)) $(if $(TIMES),--times $(TIMES)) $(BENCH)

.PHONY: bench
bench: build ## what writes, queries and a dashboard cost, beside a prometheus and a thanos on the PATH; ONLY=writes, reads or dashboard; NODES=1,3 SERIES=1000000 TIMES=3
	CGO_ENABLED=0 $(GO) build -trimpath -o $(BUILD)/bench ./scripts/bench
ifeq ($(filter-out reads,$(ONLY)),)
	$(BUILD)/bench --reads --nodes 1,3,5 $(BENCH_FLAGS)
endif
ifeq ($(filter-out dashboard,$(ONLY)),)
	$(BUILD)/bench --dashboard --nodes 1,3 $(BENCH_FLAGS)
endif
ifeq ($(filter-out writes,$(ONLY)),)
	$(BUILD)/bench --nodes 3,5 $(BENCH_FLAGS)
	$(BUILD)/bench --pairs --nodes 3,5 $(BENCH_FLAGS)
	@echo; echo "one process, step by step:"
	$(GO) test -run '^$$' -bench 'WalkV1|Route|PeerStream|AppendByIdentity|Owners' -benchmem ./ingest/... ./tsdb ./ring | grep -E '^(pkg|cpu|Benchmark)'
endif

.PHONY: robust
robust: build ## kill, freeze and cut off real nodes, and judge what they answered; SEEDS=4 SEED=1 DURATION=60s NODES=3..5 ONLY=leader,...; ONLY=growth: a node joins and one leaves under load, measured, 20 minutes; ONLY=storm: one tenant sends all it can, measured, 15 minutes; ONLY=heal: nodes miss samples and get them from the others, 4 hours, or less with ROBUST="--scenario killed --away 1m"
	$(GO) build -o $(BUILD)/robust ./scripts/robust
	$(BUILD)/robust --muster $(BUILD)/muster $(if $(SEEDS),--seeds $(SEEDS)) $(if $(SEED),--seed $(SEED)) $(if $(DURATION),--duration $(DURATION)) $(if $(NODES),--nodes $(NODES)) $(if $(ONLY),--only $(ONLY)) $(ROBUST)
ifeq ($(ONLY),)
	@echo; echo "control plane, one process: 1,000 nodes, 100,000 tenants:"
	$(GO) test -run '^$$' -bench 'ApplyPutTenant|PutRing|Snapshot|Footprint' -benchmem ./cluster/state | grep -E '^(cpu|Benchmark)'
endif

.PHONY: upgrade
upgrade: build ## clusters of each released binary get this one, node by node, under load; nothing may be lost; NODES=3,5
	$(GO) build -o $(BUILD)/upgrade ./scripts/upgrade
	$(BUILD)/upgrade --muster $(BUILD)/muster $(if $(NODES),--nodes $(NODES)) $(UPGRADE)

.PHONY: compliance
compliance: build ## Prometheus' compliance suite for receivers of remote write, against three nodes; every status code is checked
	$(GO) build -o $(BUILD)/compliance ./scripts/compliance
	$(BUILD)/compliance --muster $(BUILD)/muster $(COMPLIANCE)

.PHONY: fuzz
fuzz: ## every fuzz target for TIME each (default 30s), or so many executions: TIME=10000000x; ONLY=WalkV1,Zstd chooses
	@scripts/fuzz.sh $(or $(TIME),30s) $(ONLY)

.PHONY: clean
clean: ## remove build/
	rm -rf $(BUILD)
