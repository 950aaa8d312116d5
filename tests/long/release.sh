# Sourced by tests/long.sh: the steps of ./test --release, which are long parts that share one optimized build.

purposes['build']="the optimized binary, examples and tests, which all other steps use; it always runs first"

# The unit tests need another selection of packages, which has the same features.
build_steps() {
    build_release --example engine --test any_input --test control --test dataflow --test definitions --test equivalence \
        --test integration
    unit_tests --no-run
}

step instructions
step growth
step upgrade
step containers-raft

#    part               minutes  count
step nexmark            3        50000
step trailing           1        30000
step openapi            4        10
step programs           8        300
step equivalence        8        300
step states             3        5
step kernels            1        50000
step properties         1        10000
step mutations          2        500
step why                1        10
step schedules          1        10000
step clusters           2        4
step faults             4        100
step faults-store       2        50
step faults-workers     2        50
step edits              2        60
step chaos              20       300
step exactly-once       1        10
step spills             1        20
step workers            3        8
step equivalence-live   4        20
