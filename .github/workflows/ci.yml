# The merge gate. This workflow is linted, but has not run on GitHub.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.92-bookworm
      # The tests mount file systems and create network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/run

  # The store's conformance suite on three datacenters of the official image. No other test runs ScyllaDB.
  scylladb:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build
        run: |
          rustup toolchain install 1.92 --profile minimal
          cargo +1.92 build -p hearth --locked
      - name: Start ScyllaDB
        timeout-minutes: 15
        run: |
          # Each server needs about 51,000.
          sudo sysctl fs.aio-max-nr=1048576
          docker network create --subnet 172.30.0.0/24 store
          for n in 1 2 3; do
            docker run --detach --name "dc$n" --network store --ip "172.30.0.1$n" scylladb/scylla:2026.2 \
              --seeds 172.30.0.11 --dc "dc$n" --smp 1 --memory 2G --commitlog-sync batch
            until docker exec "dc$n" cqlsh -e 'SELECT key FROM system.local'; do sleep 5; done
          done
      - name: Run the conformance suite
        run: |
          cat >core.toml <<EOF
          node = "eu-west/core/1"
          world = "topology/worlds/three-regions.toml"
          [store]
          contact_points = ["172.30.0.11:9042"]
          datacenters = { eu-west = "dc1", us-east = "dc2", ap-south = "dc3" }
          replication_factor = 1
          EOF
          for verb in test apply check; do
            target/debug/hearth admin schema "$verb" --config core.toml
          done
      - name: Print the servers' logs
        if: failure()
        run: for n in 1 2 3; do docker logs --tail 200 "dc$n"; done
