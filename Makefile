# Start with `make demo` and `make test`. `make help` lists all targets.
SHELL := /bin/bash
GO ?= go
# Use the Go version from go.mod, even if an older version is installed.
export GOTOOLCHAIN := auto
# All commands except the race detector use the settings of the released binary, so that they share compiled packages.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath
BUILD := build
RELEASE := $(shell cat cmd/muster/VERSION)
# A development version also has the commit's time and hash, so that its packages sort in order.
VERSION ?= $(RELEASE)$(if $(filter %-dev,$(RELEASE)),$(shell TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=.%cd.g%h 2>/dev/null))
LDFLAGS := -s -w -X main.version=$(VERSION)
TEST := $(GO) run ./scripts/testreport -vet=off
LINT := $(GO) tool -modfile=scripts/tools/lint/go.mod golangci-lint

.PHONY: help
help: ## show this list
	@awk -F':.*## ' '/^[a-z0-9-]+:.*## /{printf "  %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## build the binary into build/muster; TAGS=gcs adds Google Cloud Storage, as in the packages and images
	@mkdir -p $(BUILD)
	$(GO) build -tags '$(TAGS)' -ldflags '$(LDFLAGS)' -o $(BUILD)/muster ./cmd/muster

ARCHITECTURES := amd64 arm64
# Files in packages and images get the time of the commit, so that builds are reproducible.
EPOCH = SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$$(git log -1 --format=%ct 2>/dev/null)}

.PHONY: $(ARCHITECTURES:%=linux-%)
$(ARCHITECTURES:%=linux-%): linux-%:
	GOOS=linux GOARCH=$* $(GO) build -tags gcs -ldflags '$(LDFLAGS)' -o $(BUILD)/$@/muster ./cmd/muster

.PHONY: packages
packages: $(ARCHITECTURES:%=linux-%) ## build deb, rpm and tar.gz for amd64 and arm64, with checksums, in build/packages
	$(EPOCH) $(GO) run ./scripts/packages --version $(VERSION) --out $(BUILD)/packages $(foreach a,$(ARCHITECTURES),$a=$(BUILD)/linux-$a/muster)

.PHONY: image
image: $(ARCHITECTURES:%=linux-%) ## build container images for amd64 and arm64 as OCI archives, in build/image
	@mkdir -p $(BUILD)/image
	@for a in $(ARCHITECTURES); do \
		$(EPOCH) $(GO) -C scripts/tools/image run . --arch $$a --version $(VERSION) --binary $(CURDIR)/$(BUILD)/linux-$$a/muster --out $(CURDIR)/$(BUILD)/image/muster-$(VERSION)-linux-$$a.tar || exit; \
	done
	@ls $(BUILD)/image

.PHONY: demo
demo: build ## run three nodes with live samples on this machine; DURATION=60s stops after that time
	@$(BUILD)/muster demo $(if $(DURATION),--duration $(DURATION))

# .ci/run passes a directory, in which test records its results so that test-all can leave out the same tests.
TEST_RECORD :=

.PHONY: test test-short
test-short: test
test: ## run the fast tests and a few cluster stories; needs only Go
	$(TEST) $(TEST_RECORD:%=--record=%) -short -timeout 30m ./...

INTEGRATION = env PATH="$(CURDIR)/$(BUILD)/bin:$$PATH" MUSTER_BINARY=$(CURDIR)/$(BUILD)/muster $(TEST) -count=1 -tags integration -timeout 80m
# This slow test finds races, so test-race runs it instead of test-all.
MAINTENANCE := TestSamplesWrittenDuringMaintenanceSurviveARestart

.PHONY: programs
programs:
	@scripts/programs.sh $(BUILD) prometheus promtool prometheus-alertmanager haproxy nginx chromium minio rclone openssl

.PHONY: test-all
test-all: build programs ## also run the slower tests, with real processes and senders, a browser, the deb and the last release; installs its dependencies
	$(INTEGRATION) $(TEST_RECORD:%=--complete=%) -skip $(MAINTENANCE) ./...
	$(TEST) -tags gcs -run Provider ./ship/bucket

.PHONY: test-race
test-race: ## run the fast tests of the concurrent packages with the race detector
	GO=$(GO) scripts/testrace.sh short $(TEST) -timeout 30m
	CGO_ENABLED=1 $(TEST) -race -run $(MAINTENANCE) ./tsdb

.PHONY: test-long
test-long: ## run all other tests (scripts/testlong.txt), for hours; ONLY=life,upgrade selects parts; MINUTES=30 runs the stalest parts that fit
	@scripts/testlong.sh

.PHONY: slowest-programs
slowest-programs: programs
	@scripts/programs.sh $(BUILD) victoria-metrics vmagent prometheus-node-exporter

.PHONY: test-slowest
test-slowest: build slowest-programs ## run the Go tests that are too slow for test-all, and the large numbers of random cases
	@scripts/packages/machine.sh $(BUILD)/machine
	TEST_LONG=1 scripts/marked.sh 'Slowest|Cases|Full' $(INTEGRATION)
	TEST_LONG=1 $(INTEGRATION) ./ring

.PHONY: test-race-all
test-race-all: build slowest-programs ## run all tests of the concurrent packages with the race detector
	TEST_LONG=1 GO=$(GO) scripts/testrace.sh all $(INTEGRATION)

.PHONY: test-e2e
test-e2e: build programs ## run the tests of whole nodes that match RUN=TestName, in any tier
	TEST_LONG=1 $(INTEGRATION) -run '$(RUN)' ./cmd/muster/e2e

.PHONY: test-thanos
test-thanos: build ## run the tests with a real Thanos, which must be on the PATH
	@command -v thanos >/dev/null || { echo "not run: thanos is not on the PATH: install a release from https://github.com/thanos-io/thanos/releases" >&2; exit 1; }
	@scripts/programs.sh $(BUILD) prometheus promtool
	TEST_LONG=1 scripts/marked.sh Thanos $(INTEGRATION)

# The stories mostly wait, so all twelve run at once.
.PHONY: test-emulators
test-emulators: ## run the tests with Azurite and fake-gcs-server, the emulators of Azure and GCS; installs them, and needs Node.js 26
	@GO=$(GO) scripts/emulators.sh $(BUILD)
	PATH="$(abspath $(BUILD))/bin:$$PATH" $(TEST) -count=1 -tags integration,gcs -timeout 30m -parallel 12 -run '^TestEmulators' ./ship ./cmd/muster/e2e

LIFE_faults = -test.run '^Test(Life|ALaterBucketGetsPlainBlocks)$$' -days $(or $(DAYS),7)
LIFE_calm = -test.run '^TestCalm$$' -hours $(or $(HOURS),3)

.PHONY: life
life: ## simulate days of faults on a virtual clock; SEEDS=2 SEED=1 DAYS=7 JOBS=2; MODE=calm HOURS=3 simulates events that must page nobody; LIFE="-production -nodes 3 -actions kill,partition -logs"
	$(GO) test -vet=off -c -o $(BUILD)/life ./scripts/life
	seq $(or $(SEED),1) $$(($(or $(SEED),1) + $(or $(SEEDS),2) - 1)) | GOMAXPROCS=1 GODEBUG=madvdontneed=0 xargs -P $(or $(JOBS),2) -I{} $(BUILD)/life -test.v -seed {} $(or $(LIFE_$(or $(MODE),faults)),$(error MODE must be faults or calm)) $(LIFE)

.PHONY: bucket-model
bucket-model: ## check the reports of losses in random histories of a bucket; SEEDS=2000 SEED=1; STEPS=backlog,vanish,days replaces the seeds' steps; LOGS=1
	$(GO) test -vet=off -c -o $(BUILD)/bucketmodel ./scripts/bucketmodel
	$(if $(wildcard /dev/shm),TMPDIR=/dev/shm) GOMAXPROCS=1 GODEBUG=madvdontneed=0 $(BUILD)/bucketmodel -test.v -test.run RandomHistories -seeds $(or $(SEEDS),2000) -seed $(or $(SEED),1) -steps '$(STEPS)' $(if $(LOGS),-logs)

# A simulation uses one core, and TestLife takes as long as the rest, so it gets its own process.
.PHONY: long-race
long-race: ## run the short simulations and the PromQL corpus with the race detector
	@scripts/toolchain.sh
	printf '%s\n' '-run ^TestLife$$ ./scripts/life' '-skip ^TestLife$$ ./scripts/life' '-run PromQLCorpus ./api/prom' | \
		TEST_LONG=1 CGO_ENABLED=1 xargs -L 1 -P 2 $(GO) test -count=1 -vet=off -race -timeout 3h

.PHONY: mutations
mutations: ## compile one deliberate bug at a time, and check that the simulations find it
	$(GO) test -vet=off -timeout 3h -run 'Sabotage|ModelNeeds|Safeguard' ./scripts/life -mutations

.PHONY: check
check: format vet lint vulnerabilities generated breaking ## check formatting, vet, lint, known vulnerabilities, generated files, wire compatibility, import rules and size limits
	$(GO) test ./scripts/repocheck

.PHONY: format
format: ## fail if a file is not formatted
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not formatted:"; echo "$$out"; exit 1; fi

.PHONY: vet
vet: ## run go vet for Linux and macOS
	GOOS=linux $(GO) vet -tags integration ./...
	GOOS=darwin GOARCH=arm64 $(GO) vet -gcflags='all=-N -l -dwarf=false' ./cmd/muster/...

.PHONY: lint
lint: ## run the pinned golangci-lint
	$(LINT) run ./...
	$(GO) -C scripts/tools/console run . --check $(CURDIR)/api/console/web/app.js

.PHONY: vulnerabilities
vulnerabilities: ## check the dependencies for known vulnerabilities
	@scripts/vulncheck.sh

.PHONY: fix
fix: ## format the code and apply the linters' automatic fixes
	$(LINT) fmt ./...
	$(LINT) run --fix ./...

GENERATED := proto docs/reference.md docs/commands docs/settings.md docs/metrics.md docs/causes.md

.PHONY: generate
generate: ## regenerate the Go code of proto/ and the manual's reference
	$(GO) -C scripts/tools run ./protogen
	$(GO) run ./scripts/reference

.PHONY: generated
generated: generate ## fail if a generated file is not current
	@if [ -n "$$(git status --porcelain -- $(GENERATED))" ]; then echo "generated files are not current: run make generate and commit"; git status --short -- $(GENERATED); exit 1; fi

.PHONY: breaking
breaking: ## fail if proto/ changes or removes a field, enum value or RPC of the last release
	$(GO) -C scripts/tools test ./protogen
	$(GO) -C scripts/tools run ./protogen -check ../../proto/released.txt

.PHONY: libraries
libraries: ## bundle the console's JavaScript libraries after a change in scripts/tools/console; needs Node.js 26
	cd scripts/tools/console && npm ci
	$(GO) -C scripts/tools/console run . --out $(CURDIR)/api/console/web/lib

.PHONY: poison
poison: ## test the write path in a build that overwrites buffers when they return to a pool
	@scripts/toolchain.sh
	CGO_ENABLED=1 $(GO) test -race -tags poison -timeout 10m ./ingest/...

BENCH_FLAGS = --muster $(BUILD)/muster $(if $(NODES),--nodes $(NODES)) $(if $(SERIES),--series $(SERIES)) $(if $(TIMES),--times $(TIMES)) $(BENCH)

.PHONY: bench
bench: build ## measure writes, queries and a dashboard, and compare with Prometheus, Thanos and VictoriaMetrics if they are on the PATH; ONLY=writes, scaling, reads or dashboard; ONLY=scraped has a real Prometheus send for DURATION=30m; ONLY=rules or small-queries compares with Prometheus; ONLY=aged checks a dashboard over 90 days against Prometheus 3 and SLOs and packed blocks against BASELINE, or only PARTS=1h,labels,slo,slo-memory,packed,packed-1,packed-3; ONLY=steady checks memory at an ordinary load, or only PARTS=head,cluster,saturated,million; ONLY=heavy checks heavy queries against 0.9.0 as BASELINE, or only PARTS=three,five,shards,repair,million,writes; ONLY=bursts compares with BASELINE; ONLY=durable checks durable writes against 0.9.0 as BASELINE, or only PARTS=one,many,slow; ONLY=sizes checks that imports, exports, backfills, text and /federate cost no more than their input, or only PARTS=import,sparse,line; ONLY=history checks reads and compaction in the bucket, and needs thanos; NODES=1,3 SERIES=1000000 TIMES=3 BASELINE=path/to/older/muster
	$(GO) build -o $(BUILD)/bench ./scripts/bench
ifeq ($(ONLY),bursts)
	$(BUILD)/bench --bursts $(or $(LOAD),large) --nodes 3 --times 10 --rounds 100 $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(ONLY),durable)
	$(BUILD)/bench --durable $(or $(PARTS),all) --times 10 $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(filter-out sizes,$(ONLY)),)
	$(BUILD)/bench --sizes $(or $(PARTS),all) $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(ONLY),aged)
	$(BUILD)/bench --aged $(or $(PARTS),all) --times 7 $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(ONLY),heavy)
	$(BUILD)/bench --heavy $(or $(PARTS),all) $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(ONLY),steady)
	$(BUILD)/bench --steady $(or $(PARTS),all) $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(ONLY),history)
	@scripts/programs.sh $(BUILD) minio
	PATH="$(CURDIR)/$(BUILD)/bin:$$PATH" $(BUILD)/bench --history reads,compaction --series 1000000 --times 5 $(BENCH_FLAGS)
endif
ifeq ($(ONLY),scraped)
	@scripts/programs.sh $(BUILD) prometheus prometheus-node-exporter
	PATH="$(CURDIR)/$(BUILD)/bin:$$PATH" $(BUILD)/bench --scraped $(or $(DURATION),30m) --nodes 3 --series 51000 $(BENCH_FLAGS)
endif
ifneq ($(filter rules small-queries,$(ONLY)),)
	@scripts/programs.sh $(BUILD) prometheus
	PATH="$(CURDIR)/$(BUILD)/bin:$$PATH" $(BUILD)/bench --$(ONLY) --nodes 3 --times 10 $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(filter-out filters,$(ONLY)),)
	$(BUILD)/bench --filters --nodes 3 --times 10 $(BENCH_FLAGS)
endif
ifeq ($(filter-out reads,$(ONLY)),)
	$(BUILD)/bench --reads --nodes 1,3,5 $(BENCH_FLAGS)
endif
ifeq ($(filter-out dashboard,$(ONLY)),)
	$(BUILD)/bench --dashboard --nodes 1,3 $(BENCH_FLAGS)
endif
ifeq ($(filter-out scaling,$(ONLY)),)
	$(BUILD)/bench --scaling large,small --nodes 3,9 $(if $(BASELINE),--baseline $(BASELINE)) $(BENCH_FLAGS)
endif
ifeq ($(filter-out writes,$(ONLY)),)
	$(BUILD)/bench --nodes 3,5 $(BENCH_FLAGS)
	$(BUILD)/bench --pairs --nodes 3,5 $(BENCH_FLAGS)
	@echo; echo "one process, step by step:"
	$(GO) test -run '^$$' -bench 'WalkV1|Route|PeerStream|AppendByIdentity|Owners' -benchmem ./ingest/... ./tsdb ./ring | grep -E '^(pkg|cpu|Benchmark)'
endif

.PHONY: robust
robust: build ## kill, freeze and partition real nodes, and check their responses; SEEDS=4 SEED=1 DURATION=60s NODES=3..5; ONLY=leader,... selects parts (TESTING.md)
	$(GO) build -o $(BUILD)/robust ./scripts/robust
ifneq ($(findstring paging,$(ONLY)),)
	@scripts/programs.sh $(BUILD) prometheus prometheus-alertmanager minio
endif
	PATH="$(abspath $(BUILD))/bin:$$PATH" $(BUILD)/robust --muster $(BUILD)/muster $(if $(SEEDS),--seeds $(SEEDS)) $(if $(SEED),--seed $(SEED)) $(if $(DURATION),--duration $(DURATION)) $(if $(NODES),--nodes $(NODES)) $(if $(ONLY),--only $(ONLY)) $(if $(SCENARIO),--scenario $(SCENARIO) $(if $(FULL),,--quick)) $(ROBUST)
ifeq ($(ONLY),)
	@echo; echo "control plane, one process: 1,000 nodes, 100,000 tenants:"
	$(GO) test -run '^$$' -bench 'ApplyPutTenant|PutRing|Snapshot|Footprint' -benchmem ./cluster/state | grep -E '^(cpu|Benchmark)'
endif

.PHONY: upgrade
upgrade: build ## upgrade a cluster of the last release to this binary under load, with a rollback, and check that nothing is lost; NODES=3,5
	$(GO) build -o $(BUILD)/upgrade ./scripts/upgrade
	$(BUILD)/upgrade --muster $(BUILD)/muster $(if $(NODES),--nodes $(NODES)) $(UPGRADE)

.PHONY: compliance
compliance: build ## run Prometheus' remote write compliance suite against three nodes
	$(GO) build -o $(BUILD)/compliance ./scripts/compliance
	$(BUILD)/compliance --muster $(BUILD)/muster $(COMPLIANCE)

.PHONY: compliance-alerts
compliance-alerts: build ## run Prometheus' compliance suite for alert generators against three nodes; takes half an hour
	$(GO) build -o $(BUILD)/compliance ./scripts/compliance
	$(BUILD)/compliance --muster $(BUILD)/muster --alerts scripts/compliance/alertsuite

.PHONY: fuzz
fuzz: ## run each fuzz target for TIME (default 30s; 10000000x counts executions); ONLY=WalkV1,Zstd selects targets
	@scripts/fuzz.sh $(or $(TIME),30s) $(ONLY)

.PHONY: clean
clean: ## remove build/
	rm -rf $(BUILD)
