# The table with which .ci/run ends: the time and the result of each step, and the total of the tests.

current_step=
rows=()

begin_step() {
    current_step=$1
    step_began_s=$SECONDS
    : >"$scratch/tests.log"
    echo "==> $current_step, after $SECONDS s"
}

# Run tests, and keep their output for the table.
counted() {
    "$@" | tee -a "$scratch/tests.log"
}

end_step() {
    local counts
    counts=$(sed -nE 's/^(=+ )?([0-9]+ [a-z].*) in [0-9.]+s.*/\2/p' "$scratch/tests.log" | tail -n 1)
    rows+=("$(printf '%-14s %5d s  %-6s  %s' "$current_step" $((SECONDS - step_began_s)) "$1" "$counts")")
    current_step=
}

print_summary() {
    local result=ok
    if [[ -n $current_step ]]; then
        result=FAILED
        end_step FAILED
    fi
    printf '%s\n' '' "${rows[@]}"
    printf '%-14s %5d s  %s\n' total "$SECONDS" "$result"
    echo "$(total_of passed) passed, $(total_of 'failed|error') failed, $(total_of skipped) skipped"
}

total_of() {
    grep -oE "[0-9]+ ($1)" <<<"${rows[*]}" | awk '{ total += $1 } END { print total + 0 }'
}
