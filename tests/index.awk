# Lists the tests in the given Rust files without compiling them, one on each line:
#
#   PACKAGE PROGRAM TEST TIER SUITE FILE
#
# PROGRAM is the cargo option that selects the test program. TIER is `all`, or the tier in the test's
# `#[ignore = "TIER: SUITE"]`. This relies on rustfmt's indentation and on the standard layout of
# modules. `run_programs` in tests/common.sh fails if the list differs from the compiled program.

function exists(file,    line, status) {
    status = (getline line <file)
    close(file)
    return status >= 0
}

function package_name(manifest,    line, parts) {
    while ((getline line <manifest) > 0 && line !~ /^name = /) {}
    close(manifest)
    split(line, parts, "\"")
    return parts[2]
}

# Sets `package`, `program` and the module path `prefix[0]` for a file.
function locate(file,    dir, path, root) {
    dir = file
    while (sub(/\/[^\/]*$/, "", dir) && !exists(dir "/Cargo.toml")) {}
    package = package_name(dir "/Cargo.toml")
    path = substr(file, length(dir) + 2)
    if (sub(/^src\//, "", path)) {
        program = exists(dir "/src/lib.rs") ? "--lib" : "--bin=" package
    } else {
        # An integration test is a directory with a main.rs, or a single file.
        root = file
        while (root != dir && !exists(root "/main.rs")) sub(/\/[^\/]*$/, "", root)
        if (!exists(root "/main.rs")) root = file
        path = substr(file, length(root) + 2)
        sub(/(\.rs|\/runner)$/, "", root)
        sub(/.*\//, "", root)
        program = "--test=" root
    }
    sub(/^(lib|main)\.rs$/, "", path)
    gsub(/\/|\.rs$/, "::", path)
    prefix[0] = path
}

FNR == 1 {
    locate(FILENAME)
    depth = is_test = 0
}

/^ *(pub[^ ]* )?mod [a-z0-9_]+ \{$/ {
    depth++
    prefix[depth] = prefix[depth - 1] $(NF - 1) "::"
    closing[depth] = $0
    sub(/[^ ].*/, "}", closing[depth])
}

depth && $0 == closing[depth] { depth-- }

/^ *#\[(tokio::)?test[](]/ {
    is_test = 1
    suite = "all -"
}

is_test && /^ *#\[ignore = "/ {
    split($0, quoted, "\"")
    suite = quoted[2]
    sub(/:/, "", suite)
}

is_test && /^ *(async )?fn / {
    match($0, /fn [A-Za-z0-9_]+/)
    print package, program, prefix[depth] substr($0, RSTART + 3, RLENGTH - 3), suite, FILENAME
    is_test = 0
}
