/// The rules of `tests/run release`, in a repository where it has four short steps instead of its own.
module Regatta.EndToEnd.Tests.Packaging.ReleaseCheckTests

open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

/// Each step notes that it has run, and then does what the variable of its name says.
let private shortSteps =
    """
steps=(first beside other last) stages=(first "beside | other" last) required_steps=(first)
covers=([first]=a [beside]=b [last]=c [other]=d)
require_programs() { :; }
step_first() { echo first >> ../ran; eval "${FIRST:-}"; }
step_beside() { echo beside >> ../ran; eval "${BESIDE:-}"; }
step_other() { echo other >> ../ran; eval "${OTHER:-}"; }
step_last() { echo last >> ../ran; eval "${LAST:-}"; }
"""

let private check name (lines: string list) =
    testCase name (fun () ->
        Needs.linux "the release check"
        use scratch = new TempDirectory()
        File.WriteAllText(scratch.PathOf "steps", shortSteps)
        let repository = scratch.PathOf "repository"

        Page.run
            scratch
            []
            [ $"mkdir -p {repository}/docs/reference"
              $"cp -r --parents .gitignore Directory.Build.props tests/run tests/sets tests/allowed-skips tests/scripts {repository}"
              $"cd {repository}"
              "commit() { git add . && git -c user.name=test -c user.email=test@localhost commit -q --allow-empty -m test; }"
              "fails() { if tests/run release \"$@\" > ../output 2>&1; then false; fi; }"
              "shows() { grep -F \"$1\" docs/reference/test-results.md; }"
              "ran() { [ \"$(grep -cx $1 ../ran)\" = $2 ]; }"
              "git init -q"
              "commit"
              "cp tests/scripts/release ../unchanged"
              "cat ../steps >> tests/scripts/release"
              "commit"
              yield! lines ])

let tests =
    testList
        "the release check"
        [ check
              "passes if all steps pass, and writes their table"
              [ "tests/run release --again 7"
                "shows 'It passed for'"
                "shows '| beside | b | passed |' | grep -F \"| $(git rev-parse --short=8 HEAD) | 7 |\"" ]
          check
              "repeats after a fix only the named, the failed and the required steps, and names each step's commit"
              [ "BESIDE=false fails"
                "before=$(git rev-parse --short=8 HEAD)"
                "commit"
                "rm -r artifacts"
                "fails --repeat unknown"
                "tests/run release --repeat last"
                "ran first 2"
                "ran beside 2"
                "ran other 1"
                "ran last 2"
                "shows '| other | d | passed |' | grep $before"
                "shows '| beside | b | passed |' | grep $(git rev-parse --short=8 HEAD)" ]
          check
              "runs the lists of a stage side by side, and the next stage after them"
              [ "mkfifo ../pipe"
                "export BESIDE='echo > ../pipe' OTHER='read < ../pipe'"
                "LAST='[ -e $work/beside.result -a -e $work/other.result ]' tests/run release" ]
          check
              "goes on after a failed step, and repeats it only in a new attempt"
              [ "BESIDE='false; true' fails"
                "shows '| last | c | passed |'"
                "fails"
                "shows 'did not pass'"
                "ran beside 1"
                "tests/run release --again"
                "ran last 2" ]
          check
              "fails for a skipped test, even one that CI allows"
              [ "export skipped=$(tail -1 tests/allowed-skips)"
                """LAST='printf "skipped\t0\t0\t%s\tno etcd\n" "$skipped" > $REGATTA_TEST_JOURNAL/a.tsv' fails"""
                "shows '| last | c | FAILED |'" ]
          check
              "continues after an interruption, but only on the same commit"
              [ "LAST='kill $$; tail -f /dev/null' fails"
                "shows '| last | c | not run |'"
                "tests/run release"
                "ran first 1"
                "ran last 2"
                "commit"
                "tests/run release"
                "ran first 2" ]
          check
              "refuses changes that are not committed, before and during a step"
              [ "FIRST='touch new' fails"
                "shows '| first | a | FAILED |'"
                "shows '| last | c | not run |'"
                "fails --again"
                "grep 'commit or remove your changes' ../output" ]
          check
              "does not start without an outside program"
              [ "cp ../unchanged tests/scripts/release"; "commit"; "TLAPM= fails"; "grep 'an absolute path in TLAPM' ../output" ] ]
