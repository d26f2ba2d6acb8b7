# The jobs of the workflows in .github/workflows/. Each job is one target, which also installs all that it needs. So
# you can repeat any job on your own machine, in the same environment. tests/README.md describes them.
#
# SIZE=small takes seconds for each job, and shows that it works. medium takes minutes, and the workflows use full.
SIZE ?= full
by_size = $(strip $(if $(filter small,$(SIZE)),$(1),$(if $(filter medium,$(SIZE)),$(2),$(3))))

# All new seeds derive from NIGHT, so the same number repeats a night. It is the date, except at the size small, which
# must give the same result every day because the slices of .ci/run include it.
NIGHT := $(or $(NIGHT),$(if $(filter small,$(SIZE)),1,$(shell date -u +%Y%m%d)))

NIGHTLY_JOBS := $(addprefix nightly-,sim local netns locks commands servers tests demos ubsan campaign mutants \
    checker membership library-bugs trial-bugs server-bugs containers conda system-python tutorial vagrant)
CI_JOBS := $(addprefix ci-,fast without-nodes lowest newest containers all)
.PHONY: nightly night size packages $(NIGHTLY_JOBS) $(CI_JOBS)

nightly $(NIGHTLY_JOBS) $(CI_JOBS): size
size:
	$(if $(filter $(SIZE),small medium full),,$(error SIZE is '$(SIZE)'; allowed: small, medium, full))

nightly:
	NIGHT=$(NIGHT) $(PYTHON) -m tests.ci.targets $(NIGHTLY_JOBS)

packages:
	.ci/packages

# All nightly jobs share one environment, so none of them can rely on something that only another one installs.
$(NIGHTLY_JOBS): night
night: packages .venv/dev.stamp
	@echo "To repeat this job with the same seeds: make $(MAKECMDGOALS) SIZE=$(SIZE) NIGHT=$(NIGHT)"

nightly-sim nightly-local nightly-netns: nightly-%:
	$(BIN)/python -m tests.nightly_runs $* --size $(SIZE) --seed $(NIGHT)00
	$(if $(filter local,$*),$(BIN)/python -m tests.nightly_long_run --size $(SIZE) --seed $(NIGHT))

# redis-py's lock and a scripted limiter must hold on the store, and its clients must fail over. Redis with the
# defaults of Sentinel must fail the same test, which takes too long for the size small. The manual's examples must
# leave a frozen node.
LOCKS := cd examples/redis_locks && $(CURDIR)/$(BIN)/harness run --system sentinels:Store --seed $(NIGHT)
nightly-locks: npm-packages
	$(BIN)/python -m tests.store.resp.frozen_node --limit 15
	$(LOCKS) $(call by_size,--situation pause:one --time-limit 5,--time-limit 2m,--time-limit 15m)
ifneq ($(SIZE),small)
	$(LOCKS) --behaviours same-sentinels --failover-limit 15s --time-limit $(if $(filter medium,$(SIZE)),1m,5m)
	STORMCELLAR_OPTIONAL=1 $(BIN)/python $(PYTEST) -m optional tests/e2e/test_redis_locks.py
endif

# The store's commands and dumps must stay valid. The size small only makes one round, with a backup and its restore.
ONE_RESTORE := --runs 1 --nodes 3 --namespaces 20 --writers 0 --situation backup-and-restore --sweep off
nightly-commands:
	$(BIN)/harness fuzz --system store --cluster local --workload dumps --seed $(NIGHT)0000 \
	    $(call by_size,$(ONE_RESTORE),--time 5m,--time 1h)
ifneq ($(SIZE),small)
	$(BIN)/harness fuzz --system store-redis --cluster local --workload dumps --seed $(NIGHT)0000 \
	    --time $(if $(filter medium,$(SIZE)),2m,15m)
endif

# Our own Raft server must stay valid, so that a false alarm is red.
# etcd has published bugs, so its findings are only printed. The size small is too short to try every fault, so it has
# the workload in which any loss shows, and reaches none of those bugs.
SHORT_SEARCH := --runs 2 --jobs 2 --time-limit 8
SEARCH_ETCD := $(BIN)/harness fuzz --system etcd --cluster netns --seed $(NIGHT)0000
nightly-servers: runs/raft
	$(BIN)/harness fuzz --system benchmarks.planted.raft:Raft --set program=$(CURDIR)/$< --cluster netns \
	    --seed $(NIGHT)0000 $(call by_size,$(SHORT_SEARCH),--time 5m,--time 1h)
ifeq ($(SIZE),small)
	$(SEARCH_ETCD) $(SHORT_SEARCH) --behaviours none --nodes 1 --workload set --set snapshot_count=0
else
	.ci/report-only $(SEARCH_ETCD) --time $(if $(filter medium,$(SIZE)),5m,1h)
endif

runs/raft: benchmarks/planted/raft.c
	mkdir -p runs
	$(CC) -O1 -o $@ $<

# These three have only one size.
nightly-containers nightly-conda: nightly-%:
	STORMCELLAR_NO_SKIPS=1 .ci/$*

# Hosts have the distribution's Python, which is 3.11 on Debian 12. It also comes with CPython's own tests and every
# kind of dbm, which builds such as conda-forge's leave out.
WHOLE_PYTHON_TESTS := tests/harness/simulator/programs/test_cpython.py tests/harness/statements/datastores/test_file_contents.py
SYSTEM_PYTHON := .venv/system/bin/python
nightly-system-python:
	/usr/bin/python3 -m venv --clear .venv/system
	$(SYSTEM_PYTHON) $(PIP_INSTALL) --require-hashes -r requirements-dev.lock
	$(SYSTEM_PYTHON) $(PIP_INSTALL) -r tests/queues.lock
	$(SYSTEM_PYTHON) $(PIP_INSTALL) --no-build-isolation -e .
	STORMCELLAR_NO_SKIPS=1 STORMCELLAR_WHOLE_PYTHON=1 $(SYSTEM_PYTHON) $(PYTEST) -n logical $(WHOLE_PYTHON_TESTS)
	$(SYSTEM_PYTHON) $(PYTEST) -n logical --tier fast $(SOME_TESTS)

nightly-tutorial:
	STORMCELLAR_OPTIONAL=1 $(BIN)/python $(PYTEST) tests/repo/test_first_finding.py

nightly-vagrant:
	SIZE=$(SIZE) SEED=$(NIGHT)00 .ci/vagrant

SOME_TESTS := $(call by_size,tests/test_smoke.py tests/test_duration.py,tests/test_smoke.py tests/nemesis tests/workloads,)
nightly-tests:
	$(MAKE) test-nightly MARKERS="not containers" FIRST_SEED=$(NIGHT)000 TESTS="$(SOME_TESTS)" \
	    $(if $(filter small,$(SIZE)),WAITING_WORKERS=2 COVERED='*/duration.py')

ALL_DEMOS := cap pacelc quorum sharding transactions events services metrics traces
DEMOS := $(call by_size,traces,$(ALL_DEMOS),$(ALL_DEMOS))
nightly-demos:
	status=0; for demo in $(DEMOS); do $(BIN)/harness demo $$demo --assert --seed $(NIGHT) || status=1; done; exit $$status

nightly-ubsan:
	$(MAKE) ubsan TESTS=$(SHOP_TESTS)$(if $(filter small,$(SIZE)),::test_correct_shop_is_valid)

CAMPAIGN_SEEDS ?= 1000
nightly-campaign:
	$(MAKE) campaign SEEDS=$(call by_size,2,30,$(CAMPAIGN_SEEDS)) FIRST=$(NIGHT)00000 \
	    $(if $(filter small,$(SIZE)),TESTS=tests/store/core/data/test_stale.py)

# Each search begins with the seed of its file, or else with 1, because it must find its bug.
MUTANTS := $(call by_size,runs/first-mutant.toml,tests/mutants/transactions.toml,$(ALL_MUTANTS))
nightly-mutants: $(MUTANTS)
	$(BIN)/harness fuzz $(addprefix --mutants ,$(MUTANTS))
ifneq ($(SIZE),small)
	$(BIN)/python -m tests.campaign mixed --seeds 3000 --mutants tests/mutants/campaigns/mixed.toml
	$(BIN)/python -m tests.campaign hot-keys --seeds 2000 --mutants tests/mutants/campaigns/hot_keys.toml
	$(BIN)/python -m tests.campaign cold-keys --seeds 300 --mutants tests/mutants/campaigns/cold_keys.toml
	$(BIN)/python -m tests.campaign cold-keys --seeds 300 --mutants tests/mutants/campaigns/rows.toml
	$(BIN)/python -m tests.campaign full-disks --seeds 300 --mutants tests/mutants/campaigns/full_disks.toml
	$(BIN)/python -m tests.campaign shared-faults --seeds 200 --mutants tests/mutants/campaigns/shared_faults.toml
endif

runs/first-mutant.toml: tests/mutants/registers.toml
	mkdir -p runs
	awk '/^\[\[mutants]]/ && seen++ { exit } { print }' $< >$@

nightly-checker:
	$(MAKE) checker-campaign HISTORIES=$(call by_size,500,100000,3000000) FIRST=$(NIGHT)0000000
	$(MAKE) judge-campaign SYSTEMS=$(call by_size,10,500,5000) FIRST=$(NIGHT)00000

nightly-membership:
	$(MAKE) membership-campaign SCENES=$(call by_size,20,3000,30000) FIRST=$(NIGHT)00000

# Closed bugs of other projects must still be found, and their fixed releases may only have the listed findings. At the
# full size, each bug also gets a new seed, which only reports its rate.
KNOWN_BUGS := $(BIN)/python benchmarks/known_bugs
ONE_BUG := persist-queue-get --list benchmarks/known_bugs/bugs.toml --fixed-runs 2
nightly-library-bugs:
	$(KNOWN_BUGS) table $(call by_size,$(ONE_BUG) --shrink-time 1,persist-queue-get redis-cancel httpcore-timeout,--new-seeds 1)

TRIALS := $(addprefix benchmarks/known_bugs/,blind.toml second_trial/jobs.toml second_trial/requests.toml \
    third_trial/jobs.toml)
nightly-trial-bugs:
ifeq ($(SIZE),full)
	status=0; for list in $(TRIALS); do $(KNOWN_BUGS) trial --list $$list --new-seeds 1 || status=1; done; exit $$status
else
	$(KNOWN_BUGS) trial $(call by_size,$(ONE_BUG),otp-verification advanced-alchemy-update plans-invoices)
endif

# Published bugs of real servers. Two bad releases and their controls take their turn each night, so four searches of
# half an hour fit into the job's time. The size small makes one run without faults on a control.
NO_FAULTS := --cluster netns --runs 1 --nodes 1 --workload set --faults none --time-limit 2
nightly-server-bugs:
	$(KNOWN_BUGS) servers $(call by_size,etcd-14370 --releases fixed --options='$(NO_FAULTS)', \
	    --turn $(NIGHT) 1 --time 3m,--turn $(NIGHT) 2)

ci-fast: check run
	$(MAKE) test TESTS="$(SOME_TESTS)"

# For a Python on which nodes of the store do not run, because their storage engine has no build for it.
ci-without-nodes: run
	$(MAKE) test-without-nodes $(if $(filter small,$(SIZE)),TESTS=tests/harness/core/generators)

# The other jobs have the versions in the lock files.
ci-lowest ci-newest: ci-%:
	$(MAKE) test-versions VERSIONS=$* TESTS="$(SOME_TESTS)"

# On the Docker that already runs on this machine. Only the installation has root.
ci-containers:
	sudo .ci/containers --only-install installed
	PYTEST_ADDOPTS="$(call by_size,-k own_fault,-k 'own_fault or users or clock',)" .ci/containers installed

# Every test but those of containers: real processes, network namespaces, SSH, the browser and real databases.
ci-all: packages
	$(MAKE) test-all MARKERS="not containers" TESTS="$(SOME_TESTS)"
