# `make run` is the main job, `make test` the tests; each sets everything up on a fresh machine.
# The store's nodes need rocksdict, which has no build for Python 3.15 yet. So the release in .python-version comes first.
PINNED := python$(shell cat .python-version)
PYTHON ?= $(if $(shell $(PINNED) --version 2>/dev/null),$(PINNED),python3)
BIN := .venv/bin

.PHONY: setup npm-packages run test test-all durations test-nightly quick test-without-nodes test-systems test-versions check check-c format ubsan docs pictures bench campaign mutants checker-campaign judge-campaign membership-campaign wheels vagrant-box vagrant-test lock clean
.DELETE_ON_ERROR:

setup: .venv/run.stamp

run: setup
	$(BIN)/harness run

# The plugins are named because pytest otherwise rewrites the assertions of all that their packages contain, in
# each process.
PYTEST := -m pytest --disable-plugin-autoload -p xdist -p trio -p timeout -p hypothesispytest -p chaos --dist worksteal \
    --durations 10

# The fast tier needs neither root nor system packages. tests/README.md explains the tiers.
# TESTS=tests/store limits this target, and the others that run tests, to some files or folders.
TESTS :=
test: .venv/dev.stamp
	$(BIN)/python $(PYTEST) -n logical --tier fast $(TESTS)

# Every test, or with TIER=rest those that `make test` has not run in full. MARKERS="not containers" selects by
# markers, and OPTIONS are for pytest. Tests of real processes often wait, so there are more workers than cores.
TIER ?= all
WAITING_WORKERS ?= 5
ALL_TESTS = $(PYTEST) --tier $(TIER) -n $(WAITING_WORKERS) -m "$(MARKERS)" $(OPTIONS) $(TESTS)
OPTIONS :=
test-all: .venv/dev.stamp npm-packages
	$(BIN)/python $(ALL_TESTS)

# Runs slow tests and records their durations, by which CI cuts its slices and checks its budgets. Tests that
# have no duration yet must first pass three times under load.
durations: .venv/dev.stamp npm-packages
	$(BIN)/python -m tests.ci.load $(MAKE) test-all TIER=rest MARKERS="unrecorded and not containers" OPTIONS=--may-be-empty
	$(MAKE) test-all TIER=rest MARKERS="not containers" OPTIONS=--record-durations=.ci/durations.json

# Every test with fresh Hypothesis examples and fresh seeds. The report in htmlcov/ covers the processes of pytest,
# but not those that tests start.
FIRST_SEED ?= $(shell date +%Y%m%d000)
test-nightly: TIER = nightly
test-nightly: .venv/dev.stamp npm-packages
	STORMCELLAR_FIRST_SEED=$(FIRST_SEED) $(BIN)/python $(ALL_TESTS) --hypothesis-seed $(FIRST_SEED) \
	    -p pytest_cov --cov --cov-report html

# `make check`, and the fast tests nearest to the files that differ from the last commit of main, or from SINCE=HEAD~1.
SINCE ?= main
quick: .venv/dev.stamp
	$(BIN)/python -m tests.quick --since $(SINCE)

# For Pythons without the storage engine of nodes.
test-without-nodes: TESTS = tests/checkers tests/nemesis tests/workloads tests/harness/core/generators tests/harness/one_run/analysis \
    tests/harness/core/runner tests/harness/one_run/report
test-without-nodes: .venv/dev.stamp
	$(BIN)/python $(PYTEST) -n logical -m "not real" $(TESTS)

# Also the examples of large databases, where those are installed.
test-systems: .venv/dev.stamp
	STORMCELLAR_OPTIONAL=1 $(BIN)/python -m pytest tests/systems

# `make test-all` with the lowest versions that pyproject.toml allows, or with VERSIONS=newest. Our own tests need a
# recent pytest, so only those of the plugin also run with the lowest one.
# The lowest versions have no builds for later Pythons, so pass PYTHON=python3.11 for those.
VERSIONS ?= lowest
test-versions: setup npm-packages
	$(PYTHON) -m venv --clear .venv/$(VERSIONS)
	.venv/$(VERSIONS)/bin/python -m pip install --quiet --upgrade pip
	touch .venv/$(VERSIONS)/newest.txt
	sed -n 's/^    "\(.*\)>=\(.*\)",.*/\1==\2/p' pyproject.toml >.venv/$(VERSIONS)/lowest.txt
	.venv/$(VERSIONS)/bin/python -m pip install --quiet --group dev -e . -c .venv/$(VERSIONS)/$(VERSIONS).txt
	.venv/$(VERSIONS)/bin/python -m pip install --quiet --no-deps -r tests/queues.lock
	.venv/$(VERSIONS)/bin/python $(ALL_TESTS)
ifeq ($(VERSIONS),lowest)
	.venv/lowest/bin/python -m pip install --quiet "pytest==$$(sed -n 's/^pytest = \["pytest>=\([^"]*\)".*/\1/p' pyproject.toml)"
	.venv/lowest/bin/python -m pytest -n $(WAITING_WORKERS) tests/harness/api/plugin
endif

check: .venv/dev.stamp check-c
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/python -m tests.old_releases.offered
	$(BIN)/python -m tests.ci.budget

C_FILES := $(shell find benchmarks/planted harness tests -name '*.[ch]')
check-c: .venv/check.stamp
	$(BIN)/clang-format --dry-run -Werror $(C_FILES)
	$(BIN)/python -m tests.c_check

format: .venv/dev.stamp
	$(BIN)/ruff format .
	$(BIN)/clang-format -i $(C_FILES)

# The shop, with the simulator's C libraries built under UBSan. It needs PostgreSQL and Redis.
SHOP_TESTS := tests/harness/simulator/native/test_example_shop.py
ubsan: TESTS = $(SHOP_TESTS)
ubsan: .venv/dev.stamp
	STORMCELLAR_NO_SKIPS=1 .ci/ubsan $(BIN)/python -m pytest $(TESTS)

# The manual as a web site in site/, after copying the examples into the pages that include them. A broken link fails
# the build. `.venv/bin/mkdocs serve` shows it while you write.
docs: .venv/dev.stamp
	$(BIN)/python -m docs.includes
	$(BIN)/mkdocs build

# The pictures of the README and the manual, from real runs. It needs Chromium, PostgreSQL, Redis, and micromamba or conda.
pictures: .venv/dev.stamp
	$(BIN)/python -m docs.screenshots

bench: .venv/dev.stamp
	$(BIN)/python -m benchmarks

# Many simulated runs, each with settings drawn from its own seed; runs in which all features of the store meet; the
# narrower runs that find some bugs sooner; and the random runs of the store's core, in any order of messages.
# From SEEDS=1000 on, every mark of the nodes must be reached. In each campaign, FIRST is the first seed.
SEEDS ?= 100
FIRST ?= 0
campaign: TESTS = tests/store/core
campaign: .venv/dev.stamp
	$(BIN)/harness fuzz --runs $(SEEDS) $(if $(filter-out 0,$(FIRST)),--seed $(FIRST))
	$(BIN)/python -m tests.campaign mixed --seeds $$(($(SEEDS) * 5)) --first $(FIRST) \
	    $$(test $(SEEDS) -lt 1000 || echo --every-mark)
	$(BIN)/python -m tests.campaign transactions --seeds $$(($(SEEDS) * 10)) --first $(FIRST)
	$(BIN)/python -m tests.campaign hot-keys --seeds $$(($(SEEDS) * 5)) --first $(FIRST)
	$(BIN)/python -m tests.campaign cold-keys --seeds $(SEEDS) --first $(FIRST)
	$(BIN)/python -m tests.campaign full-disks --seeds $$((($(SEEDS) + 4) / 5)) --first $(FIRST)
	$(BIN)/python -m tests.campaign shared-faults --seeds $$((($(SEEDS) + 4) / 5)) --first $(FIRST)
	STORMCELLAR_VOYAGES=$$(($(SEEDS) * 2)) STORMCELLAR_FIRST_SEED=$(FIRST) $(BIN)/python $(PYTEST) -q -n logical $(TESTS)

# Prints how soon a search finds each planted bug of the store without any help. benchmarks/unaided.py has the method.
ALL_MUTANTS := $(sort $(wildcard tests/mutants/*.toml))
mutants: .venv/dev.stamp
	$(BIN)/python -m benchmarks.unaided $(ALL_MUTANTS)

# The checkers of linearizability and isolation against some that try every order; damaged files.
HISTORIES ?= 100000
checker-campaign: .venv/dev.stamp
	$(BIN)/python -m tests.checker_campaign --histories $(HISTORIES) --first $(FIRST)
	$(BIN)/python -m tests.transactions_campaign --histories $$(($(HISTORIES) / 10)) --first $(FIRST)
	$(BIN)/python -m tests.files_campaign --files $$(($(HISTORIES) / 10)) --first $(FIRST)

# Our verdicts on generated replicated systems, against their own record of the truth.
SYSTEMS ?= 1000
judge-campaign: .venv/dev.stamp
	$(BIN)/python -m tests.judge_campaign --systems $(SYSTEMS) --first $(FIRST)

# Few operations on fresh keys while owners are away, return and are replaced.
SCENES ?= 3000
membership-campaign: .venv/dev.stamp
	$(BIN)/python -m tests.campaign membership --seeds $(SCENES) --first $(FIRST)

# Whole machines as hosts; vagrant/README.md. The box is built when there is none, or when it lacks a package.
VAGRANT_BOX := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/stormcellar/vagrant/debian12.box
wheels: .venv/run.stamp
	vagrant/wheels.sh $(BIN)/python

vagrant-box:
	vagrant/box/build.sh $(VAGRANT_BOX)

vagrant-test: wheels vagrant-box
	$(BIN)/harness run --cluster vagrant --faults partition,clock,kill

# `make nightly`, and a target for each job of the workflows.
include .ci/jobs.mk

# A copy without symbolic links, such as an unpacked zip file, cannot be installed in editable mode.
EDITABLE := $(if $(wildcard src/stormcellar/harness/__init__.py),-e)

# The lock files carry versions and hashes only; the dev lock is a superset of the other.
# They are complete, and `--no-deps` keeps an old pip from choosing a newer release for an extra, such as coverage[toml].
PIP_INSTALL := -m pip install --quiet --disable-pip-version-check --no-deps
INSTALL := $(BIN)/python $(PIP_INSTALL)

# Some tests run as another user, who may be unable to follow a link through your home directory, such as pyenv's.
REAL_PYTHON = "$$($(PYTHON) -c 'import os, sys; print(os.path.realpath(sys.executable))')"

.venv/run.stamp: requirements.lock pyproject.toml src/_stormcellar_old_names.py
	$(PYTHON) -c 'import sys; sys.exit("Python 3.11 or newer is needed, this is " + sys.version.split()[0]) if sys.version_info < (3, 11) else None'
	test -x $(BIN)/python || $(REAL_PYTHON) -m venv .venv
	$(INSTALL) --require-hashes -r requirements.lock
	$(INSTALL) --no-build-isolation $(EDITABLE) .
	touch $@

.venv/dev.stamp: .venv/run.stamp requirements-dev.lock tests/queues.lock
	$(INSTALL) --require-hashes -r requirements-dev.lock
	$(INSTALL) -r tests/queues.lock
	touch $@

.venv/check.stamp: .venv/dev.stamp requirements-check.lock
	$(INSTALL) --require-hashes -r requirements-check.lock
	touch $@

# Some slow tests run libraries of npm against the store. Without npm, they are skipped.
NPM_FOLDER := tests/store/resp/npm
npm-packages: $(if $(shell command -v npm),$(NPM_FOLDER)/node_modules/.package-lock.json)
$(NPM_FOLDER)/node_modules/.package-lock.json: $(NPM_FOLDER)/package-lock.json
	cd $(NPM_FOLDER) && npm ci --ignore-scripts --no-audit --no-fund
	touch $@

lock:
	uv pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-header --upgrade \
	    --group build pyproject.toml -o requirements.lock
	uv pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-header --upgrade \
	    --group dev -c requirements.lock pyproject.toml -o requirements-dev.lock
	uv pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-header --upgrade \
	    --group check -c requirements-dev.lock -o requirements-check.lock

clean:
	rm -rf .venv .mypy_cache .ruff_cache .pytest_cache .hypothesis .coverage htmlcov dist site $(NPM_FOLDER)/node_modules
