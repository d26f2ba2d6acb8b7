# Every night: workloads x faults x clusters, many seeds in the simulator, nodes killed under load, whole machines,
# and all tests with fresh examples.
# Inputs reach scripts through environment variables, so a shell never interprets them.
name: nightly-chaos
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: How many simulated runs
        type: choice
        options: ["100", "1000", "3000"]
        default: "1000"
permissions:
  contents: read
concurrency:
  group: nightly-chaos-${{ github.ref }}
  cancel-in-progress: false
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - {cluster: sim, workload: register, level: linearizable, faults: "partition,kill,pause,clock", limit: 300}
          - {cluster: sim, workload: register, level: linearizable, faults: "packets,power,disk", limit: 300}
          - {cluster: sim, workload: register, level: linearizable, faults: "membership,kill", limit: 300}
          - {cluster: sim, workload: register, level: linearizable, faults: "strobe,drift,rot", limit: 300}
          - {cluster: sim, workload: register, level: linearizable, faults: "clients,restart", limit: 300}
          - {cluster: sim, workload: register, level: linearizable, faults: "step", limit: 300}
          - {cluster: sim, workload: kv, level: quorum, faults: "power-step", limit: 300}
          - {cluster: sim, workload: kv, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: sim, workload: kv, level: "quorum,sloppy", faults: "partition,kill,pause", limit: 300}
          - {cluster: sim, workload: kv, level: quorum, faults: "membership,packets", limit: 300}
          - {cluster: sim, workload: set, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: sim, workload: set-full, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: set-full, level: quorum, faults: "packets,power", limit: 120}
          - {cluster: sim, workload: counter, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: queue, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: cart, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: sim, workload: sessions, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: monotonic, level: linearizable, faults: "partition,kill,clock", limit: 120}
          - {cluster: sim, workload: unique-ids, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: list-append, level: linearizable, faults: "partition,kill,pause,clock", limit: 300}
          - {cluster: sim, workload: rw-register, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: bank, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: stream, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: lock, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: revisions, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: expiry, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: watch, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: stale-reads, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: sim, workload: incr, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: read-model, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: sim, workload: backup, level: linearizable, faults: "partition,kill,pause,clock", limit: 120}
          - {cluster: local, workload: register, level: linearizable, faults: "partition", limit: 300}
          - {cluster: local, workload: register, level: linearizable, faults: "kill,pause", limit: 300}
          - {cluster: local, workload: register, level: linearizable, faults: "partition,kill,pause,membership", limit: 300}
          - {cluster: local, workload: register, level: linearizable, faults: "stress,restart", limit: 120}
          - {cluster: local, workload: register, level: linearizable, faults: "reset,slow,disconnect", limit: 120}
          - {cluster: local, workload: kv, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: local, workload: set-full, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: local, workload: queue, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: local, workload: list-append, level: linearizable, faults: "partition,kill,pause", limit: 120}
          - {cluster: local, workload: cart, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: netns, workload: register, level: linearizable, faults: "partition,kill,pause,clock", limit: 300}
          - {cluster: netns, workload: register, level: linearizable, faults: "disk,power,kill", limit: 300}
          - {cluster: netns, workload: register, level: linearizable, faults: "packets,strobe,drift", limit: 300}
          - {cluster: netns, workload: register, level: linearizable, faults: "clients,files,stress,restart,membership", limit: 300}
          - {cluster: netns, workload: kv, level: quorum, faults: "partition,kill,pause", limit: 300}
          - {cluster: netns, workload: set-full, level: linearizable, faults: "partition,kill,pause", limit: 120}
    env:
      CLUSTER: ${{ matrix.cluster }}
      WORKLOAD: ${{ matrix.workload }}
      LEVEL: ${{ matrix.level }}
      FAULTS: ${{ matrix.faults }}
      LIMIT: ${{ matrix.limit }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: make setup
      - if: matrix.cluster == 'netns'
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends openssh-server iproute2 iptables util-linux strace e2fsprogs gcc libc6-dev
      - if: matrix.cluster != 'netns'
        run: .venv/bin/harness run --cluster "$CLUSTER" --workload "$WORKLOAD" --level "$LEVEL" --faults "$FAULTS" --time-limit "$LIMIT" --junit junit.xml
      - if: matrix.cluster == 'netns'
        run: sudo --preserve-env=GITHUB_ACTIONS,GITHUB_STEP_SUMMARY env "PATH=$PATH" .venv/bin/harness run --cluster "$CLUSTER" --workload "$WORKLOAD" --level "$LEVEL" --faults "$FAULTS" --time-limit "$LIMIT" --junit junit.xml
      - if: always() && matrix.cluster == 'netns'
        run: sudo chown -R "$USER" .
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: run-${{ strategy.job-index }}-${{ matrix.cluster }}-${{ matrix.workload }}
          path: |
            runs/
            junit.xml
  # All tests with fresh Hypothesis examples and fresh seeds, and a coverage report.
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      FIRST_SEED: ${{ github.run_number }}000
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: sudo env "PATH=$PATH" .ci/packages
      - run: make setup
      - run: sudo --preserve-env=FIRST_SEED env "PATH=$PATH" make test-nightly MARKERS="not containers"
      - if: always()
        run: sudo chown -R "$USER" .
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: coverage
          path: htmlcov/
  demos:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: make setup
      - run: .venv/bin/harness demo cap --assert
      - run: .venv/bin/harness demo pacelc --assert
      - run: .venv/bin/harness demo quorum --assert
      - run: .venv/bin/harness demo sharding --assert
      - run: .venv/bin/harness demo transactions --assert
      - run: .venv/bin/harness demo events --assert
      - run: .venv/bin/harness demo services --assert
      - run: .venv/bin/harness demo metrics --assert
      - run: .venv/bin/harness demo traces --assert
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: demos
          path: runs/
  # Closed bugs of other projects must still be found, and their fixed releases must pass.
  known-bugs:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: table, options: ""}
          - {name: trial, options: "--seeds=1"}
          - {name: trial, options: "--list=examples/known_bugs/second_trial/jobs.toml"}
          - {name: trial, options: "--list=examples/known_bugs/second_trial/requests.toml"}
    env:
      COMMAND: ${{ matrix.name }} ${{ matrix.options }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends redis-server postgresql
      - run: make setup
      - shell: bash
        run: |
          read -ra words <<<"$COMMAND"
          .venv/bin/python examples/known_bugs "${words[@]}" | tee -a "$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: known-bugs-${{ strategy.job-index }}
          path: |
            runs/known-bugs/table.json
            runs/known-bugs/trial/
            examples/known_bugs/runs/
  # The simulator's C libraries must have no undefined behaviour while they run the shop.
  ubsan:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends redis-server postgresql
      - shell: bash
        run: make ubsan | tee ubsan.txt
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ubsan
          path: ubsan.txt
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      SEEDS: ${{ inputs.seeds || '1000' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - shell: bash
        run: make campaign | tee campaign.txt
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: campaign
          path: |
            campaign.txt
            runs/
  mutants:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: make mutants
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: mutants
          path: benchmarks/mutants.md
  # Other histories every night.
  checker:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      HISTORIES: "3000000"
      FIRST: ${{ github.run_number }}0000000
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - shell: bash
        run: make checker-campaign | tee checker.txt
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: checker
          path: checker.txt
  membership:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      SCENES: "30000"
      FIRST: ${{ github.run_number }}00000
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - shell: bash
        run: make membership-campaign | tee membership.txt
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: membership
          path: membership.txt
  # Hosts that are virtual machines; in a container, as their box is made from the mirror of a Debian 12.
  vagrant:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: debian:bookworm # zizmor: ignore[unpinned-images] the box is built from today's Debian 12, too
      options: --privileged
    steps:
      - run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make python3 python3-venv vagrant vagrant-libvirt libvirt-daemon-system qemu-system-x86 qemu-utils dnsmasq-base debootstrap openssh-client iproute2 iptables
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make setup
      - run: make vagrant-test
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: vagrant
          path: runs/
