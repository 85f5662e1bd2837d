# The step `minimal` of .ci/run.

SERVERS_OUTSIDE_PATH=(/usr/lib/{postgresql,rabbitmq} /usr/share/zookeeper /usr/sbin/{mariadbd,nats-server} /var/cache/cutheal)

# Check that tests skip, rather than fail, on a machine that has none of the optional programs.
step_minimal() {
    local names test_paths required_packages programs bin=$scratch/minimal-bin
    names=$(echo "${OPTIONAL_PROGRAMS[*]} chromium docker podman" | tr ' :' '|')
    # Select each test file that names such a program in a string, and each directory whose conftest.py does.
    mapfile -t test_paths < <(
        grep -rlE "\"($names)\"" tests --include='test_*.py' --include=conftest.py --exclude-dir={examples,systems,drills} |
            sed 's:/conftest.py$::'
        grep -lwFf <(tr '|' '\n' <<<"$names" | grep -vx node) examples/*.py # There, "node" is mostly no program.
    )
    test_paths+=(tests/interactive tests/programs/containers tests/sweep/test_sweep_settings.py tests/sweep/rules/test_memcached.py)
    # PATH gets only the programs that every Debian system has, plus Go and git.
    mapfile -t required_packages < <(dpkg-query -W -f '${Priority} ${Package}\n' | sed -n 's/^required //p')
    mapfile -t programs < <(
        dpkg -L "${required_packages[@]}" | grep -E '^(/usr)?/s?bin/'
        command -v go git
    )
    mkdir -p "$bin"
    ln -sf "${programs[@]}" "$bin"
    counted without_servers env CUTHEAL_TEST_FORBID_SKIPS=0 PATH="$bin" NEW_NATS="$bin" CUTHEAL_CONDA_CHANNEL=off \
        .venv/bin/pytest -n 4 --links toxiproxy -q -rfE -m '' -k 'not without_a_server' "${test_paths[@]}" \
        tests/systems/test_{etcd,galera,mysql,nats,patroni,postgres,rabbitmq,redis,zookeeper}.py
}

# Run a command that cannot see the servers that are found outside PATH. Hiding them needs root.
without_servers() {
    if ! is_strict; then
        "$@"
        return
    fi
    local hide='for path in $0; do
        if [ -d "$path" ]; then mount -t tmpfs none "$path"; elif [ -e "$path" ]; then mount --bind /dev/null "$path"; fi
    done && exec "$@"'
    unshare --mount sh -ec "$hide" "${SERVERS_OUTSIDE_PATH[*]}" "$@"
}
