/// `regatta apply`, with real nodes.
module ApplyTests

open System
open System.IO
open Expecto
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Workspace

let private manyKeys count (value: string) = String.concat "" [ for number in 1..count -> $"k{number}: {value}\n" ]

let private expectConflict (shell: Shell) (apply: string) (others: string list) (reason: string) =
    let before = ref ""

    let meanwhile () =
        List.iter shell.Do others
        before.Value <- shell.Keys

    let code, errors = shell.Confirm(apply, meanwhile)
    Expect.stringContains errors $": {reason} after the plan was made; nothing was written" $"%A{others}"
    Expect.equal (code, shell.Keys) (ExitCode.Failed, before.Value) $"%A{others}"

let private basics =
    oneSite "writes one revision after confirmation, and nothing without changes" (fun shell ->
        shell.Write [ "in/a", "1"; "in/db/url", "x"; "in/.git/config", "hidden" ]
        let dryRun = "apply ~/in --prefix app/ --dry-run"
        Expect.equal (shell.Output(0, dryRun)) "+ app/a\n+ app/db/url\n" "the plan in a log"
        Expect.equal (shell.Output(0, dryRun + " --show-values")) "+ app/a\n    + 1\n+ app/db/url\n    + x\n" "the plan on request"
        shell.ExpectFailure(ExitCode.Usage, "apply ~/in --prefix app/", "+ app/a\n+ app/db/url\nplan:")

        shell.ExpectFailure(
            ExitCode.Usage,
            "apply ~/in --prefix app/",
            "a terminal; nothing was changed\n  read the plan above, then add --yes"
        )

        Expect.equal (shell.Output(0, "apply ~/in --prefix app/ -y")) "revision 1\ncreated 2\nupdated 0\ndeleted 0\n" "the first run"
        Expect.equal (shell.Output(0, "apply ~/in --prefix app/")) "revision 1\ncreated 0\nupdated 0\ndeleted 0\n" "the second run"
        Expect.equal shell.Keys "app/a=1 app/db/url=x" "the keys"

        shell.Write [ "keys.yaml", "a: 1.10\ndb:\n  tls: no\n"; "keys.json", """{"a": 1.10, "db/tls": "no"}""" ]
        shell.ExpectFailure(ExitCode.Ok, "apply ~/keys.yaml --prefix app/ -y -m ticket-7", "plan: each entry of the file becomes a key")
        Expect.stringContains (shell.Output(0, "kv history app/a")) "ticket-7" "the message"
        Expect.equal shell.Keys "app/a=1.10 app/db/tls=no app/db/url=x" "scalars are stored as written"
        shell.Do "diff ~/keys.json --prefix app/")

let private pruning =
    oneSite "--prune needs rights only for its prefix, and spares leased keys and other folders" (fun shell ->
        List.iter shell.Do [ "kv put app/old 1"; "kv put app/lock 1 --ttl 1h"; "kv put apple 1" ]
        let root = shell.Output(0, "access token create root").Trim()
        shell.Do $"access grant root * admin --token={root}"
        shell.Do $"access grant ci default read,write --prefix app/ --token={root}"
        let ci = shell.Output(0, $"access token create ci --token={root}").Trim()
        shell.Write [ "in/a", "1"; "leased/lock", "1" ]
        shell.Do $"apply ~/in --prefix app/ --prune -y --token={ci}"
        shell.ExpectFailure(ExitCode.Failed, $"apply ~/in --prefix other/ -y --token={ci}", "these keys")
        shell.ExpectFailure(ExitCode.Failed, $"apply ~/leased --prefix app/ -y --token={ci}", "key app/lock has a lease")
        Expect.equal (shell.Output(0, $"kv get --all --keys-only -o simple --token={root}")) "app/a\napp/lock\napple\n" "the keys")

let private badInput =
    oneSite "refuses bad input and writes nothing" (fun shell ->
        shell.Do "kv put keep 1"
        shell.Write [ "empty/.gitkeep", ""; "link/a", ""; "pipe/a", ""; "blank/%", "" ]
        shell.Write [ "list.yaml", "a: 1\nb: [1]"; "null.yaml", "a:"; "twice.yaml", "a/b: 1\na: {b: 2}"; "loop.yaml", "a: &x {b: *x}" ]
        shell.Write [ "cut.json", "{"; "a.txt", ""; "deep/a.yaml", String.replicate 50_000 "[" ]
        shell.Write [ "json/a.json", "{\n\"a\": 1,,}"; "yaml/a.yml", "a: 1\n---\nb: c: d"; "open/a.yaml", "a: [1\nb: 2\n" ]
        shell.Link("link/secret", shell.Path "a.txt")
        Machine.runOrFail "mkfifo" [ shell.Path "pipe/fifo" ] |> ignore

        for arguments, reason in
            [ "~/typo", "typo does not exist"
              "~/empty", "defines no keys"
              "~/deep", "the nesting is too deep"
              "~/link", "secret is a symbolic link"
              "~/pipe", "fifo is not a regular file"
              "~/blank", "has an entry with an empty key"
              "~/blank --prefix ", "--prefix is empty"
              "~/blank --prefix app", "write --prefix app/"
              "", "PATH is empty"
              "~/list.yaml", "line 2: b is a list"
              "~/null.yaml", "a has no value"
              "~/twice.yaml", "a/b is defined twice"
              "~/loop.yaml", "a YAML alias (*name) inside its own anchor"
              "~/cut.json", "cut.json, line 1"
              "~/list.yaml", "apply its directory"
              "~/json", "json/a.json, line 2: invalid JSON"
              "~/yaml", "yaml/a.yml, line 3: invalid YAML"
              "~/open", "invalid YAML"
              "~/a.txt", "must end in .yaml" ] do
            shell.ExpectFailure(ExitCode.Usage, $"apply {arguments} --prune -y", reason)

        Expect.equal shell.Keys "keep=1" "the keys"
        shell.Do "apply ~/json --no-validate -y"
        // The broken file is unchanged now.
        shell.Write [ "json/b.jsonc", "\uFEFF// comment\n{}"; "json/c.yaml", "a: !Ref x\n---\n- b" ]
        shell.Do "apply ~/json -y")

let private conflicts =
    oneSite "fails cleanly if another apply or any other write changes its prefix after the plan" (fun shell ->
        shell.Write
            [ "old.yaml", "{b: 1, d: 1, f: 1}"; "mine.yaml", "{b: 2, d: 1, n: 1}"; "theirs.yaml", "{b: 1, d: 3}"; "z.yaml", "z: 1" ]

        expectConflict shell "apply ~/mine.yaml --prune" [ "apply ~/z.yaml --prune -y" ] "z changed"
        let ofFiles = [ "apply ~/theirs.yaml -y", "d"; "kv put b 1", "b"; "kv put n 9", "n"; "kv del b", "b"; "kv del d", "d" ]

        for apply in [ "apply ~/mine.yaml"; "apply ~/mine.yaml --prune" ] do
            for write, key in ofFiles @ [ "kv put a 9", "a"; "kv put f 9", "f"; "kv del f", "f" ] do
                shell.Do "apply ~/old.yaml --prune -y"
                expectConflict shell apply [ write ] $"{key} changed"

        expectConflict shell "apply ~/mine.yaml" [ "kv del d"; "kv put e 1" ] "d, e changed"
        let code, errors = shell.Confirm("apply ~/z.yaml --prefix app/ --prune", fun () -> shell.Do "kv put apple 9")
        Expect.equal (code, shell.Keys) (ExitCode.Ok, "app/z=1 apple=9 b=1 e=1") $"other prefixes are no conflict: {errors}")

let private racingPrunes =
    twoSites "of two prunes that each keep half of 12,000 keys, the leader site refuses the second" (fun leader follower _ ->
        leader.Write [ "k.yaml", manyKeys 6_000 "1"; "m.yaml", (manyKeys 6_000 "1").Replace('k', 'm') ]
        List.iter leader.Do [ "apply ~/k.yaml -y"; "apply ~/m.yaml -y" ]
        let code, errors = follower.Confirm("apply ~/k.yaml --prune", fun () -> leader.Do "apply ~/m.yaml --prune -y")
        Expect.stringContains errors "and 5997 more changed after the plan was made" "the reason"
        Expect.equal code ExitCode.Failed "the exit code"
        // A failed transaction takes a revision. A check by the command itself would take none, and could lose a race.
        Expect.equal (leader.Output(0, "apply ~/m.yaml --prune")) "revision 4\ncreated 0\nupdated 0\ndeleted 0\n" "one half remains")

let private racingRevert =
    oneSite "a revert keeps an apply that came after its plan, and says so" (fun shell ->
        shell.Write [ "in/b", "1" ]
        List.iter shell.Do [ "kv put a 1"; "kv put a 2" ]
        let code, errors = shell.Confirm("table revert default --to 1", (fun () -> shell.Do "apply ~/in -y"), "default")
        Expect.equal (code, shell.Keys) (ExitCode.Ok, "a=1 b=1") errors
        Expect.stringContains errors "others wrote to the table after the plan" "the warning"
        Expect.isFalse (shell.Run("table revert default --to 1 -y").Errors.Contains "others wrote") "no warning without a race")

let private racingDelete =
    oneSite "a table that was replaced after the plan is not deleted" (fun shell ->
        let replace () = List.iter shell.Do [ "table delete default -y"; "table create default"; "kv put a new" ]
        let code, errors = shell.Confirm("table delete default", replace, "default")
        Expect.equal (code, shell.Keys) (ExitCode.Failed, "a=new") errors)

let private expectTooLarge (shell: Shell) (apply: string) (reason: string) =
    let result = shell.Run apply
    Expect.stringContains result.Errors reason apply
    Expect.equal (result.Code, result.Output, result.Errors.Trim().Split('\n').Length) (ExitCode.Failed, "", 2) "an error, and no plan"

let private large =
    oneSite "changes up to 10,000 keys, refuses a larger change, and detects conflicts in a larger folder" (fun shell ->
        let megabytes count = String('\000', count * 1_000_000)
        shell.Write [ "1.yaml", manyKeys 10_000 "1"; "2.yaml", manyKeys 10_000 "2"; "more.yaml", manyKeys 10_001 "2" ]
        shell.Write [ "value/a", ""; "value/big", megabytes 3; "sum/a", megabytes 2; "sum/b", megabytes 2; "sum/c", megabytes 2 ]
        expectTooLarge shell "apply ~/more.yaml --dry-run" "or raise limits.max-txn-operations to at least 10001"
        expectTooLarge shell "apply ~/sum -y" "or raise limits.max-request-bytes to at least 6MiB"
        expectTooLarge shell "apply ~/value -y" "big: the value has 3000000 bytes"
        Expect.stringStarts (shell.Output(0, "apply ~/1.yaml -y")) "revision 1\ncreated 10000\n" "nothing was written before"
        Expect.stringContains (shell.Output(0, "apply ~/2.yaml --prune -y")) "updated 10000\n" "all keys at once"
        expectConflict shell "apply ~/more.yaml" [ "kv del k7" ] "k7 changed"
        Expect.stringContains (shell.Output(0, "apply ~/more.yaml -y")) "created 2\n" "a small change in a large folder")

let private raisedLimit =
    testCase "with the option that the error names, 16 MiB are one revision on three nodes and at a follower site" (fun () ->
        use fleet = Fleet.Real InProcess
        let raised = [ "--limits.max-request-bytes"; "17MiB" ]
        // On a busy machine, a write of this size can delay heartbeats for seconds.
        let leader = fleet.LeaderSite(3, raised @ [ "--raft.election-timeout"; "8s" ])
        let shells = startShells fleet (fleet.FollowerSite([ leader.Head ], 1, raised) @ leader)
        let random = Random 1

        for revision, writer in [ 1, shells[1]; 2, shells[0] ] do
            writer.Write [ for file in 1..256 -> $"in/{file}", random.GetHexString(64 * 1024) ]
            let applied = writer.Output(0, "apply ~/in --prune -y")
            Expect.stringStarts applied $"revision {revision}\n" "one revision"

            for reader in shells do
                reader.Do $"kv get 1 --min-revision {revision}"
                reader.Do "diff ~/in --prune --consistency local")

let private limitOfLeaderSite =
    testCase "a follower site with a raised limit reports that of the leader site before the plan" (fun () ->
        use fleet = Fleet.Real InProcess
        let leader = fleet.LeaderSite(1, [])
        let shells = startShells fleet (fleet.FollowerSite(leader, 1, [ "--limits.max-request-bytes"; "17MiB" ]) @ leader)
        shells.Head.Write [ for file in 1..16 -> $"in/{file}", String('x', 1 <<< 20) ]

        for shell in shells do
            expectTooLarge shell "apply ~/in -y" "raise limits.max-request-bytes to at least 17MiB on the nodes of all sites")

let private atFollower =
    twoSites "at a follower site notices a replaced table, and never plans from stale data" (fun leader follower cut ->
        leader.Write [ "in/a", "1" ]

        for shell in [ follower; leader ] do
            let replace () =
                List.iter leader.Do [ "table delete default -y"; "table create default"; $"kv put b 1 --session ~/{shell.Endpoint}" ]
                follower.Do $"kv get b --session ~/{shell.Endpoint}"

            let code, errors = shell.Confirm("apply ~/in", replace)
            Expect.stringContains errors "the table was replaced, or went through disaster recovery" "the reason"
            Expect.equal (code, leader.Keys) (ExitCode.Failed, "b=1") "nothing is written"

        follower.Do "status --wait 60s"
        follower.Do(Array.last (follower.Run("apply ~/in -y").Errors.TrimEnd().Split ": regatta ") + " -y")
        Expect.equal leader.Keys "b=1" "the printed command undoes the apply"
        follower.Do "apply ~/in -y"
        cut ()
        leader.Do "kv put a 2"
        follower.ExpectFailure(ExitCode.Unreachable, "apply ~/in -y", "leader site")
        follower.ExpectFailure(ExitCode.Unreachable, "diff ~/in", "leader site")
        follower.Do "diff ~/in --consistency local"
        Expect.equal (leader.Output(1, $"diff --to-endpoints {follower.Endpoint}")) "~ a\n    - 2\n    + 1\n" "the sites differ")

let private unknownOutcome =
    taskCase "reports a lost reply as an unknown outcome, and does not repeat the write" (fun () ->
        task {
            use scratch = new TempDirectory()
            use! site = FakeSite.start ()
            let lost = RpcException(Status(StatusCode.Unknown, "lost"))
            site.State.Fault <- fun call _ -> if call = "Txn" then raise lost else Threading.Tasks.Task.CompletedTask
            let shell = Shell(scratch.Path, site.Endpoint)
            shell.Write [ "a", "1" ]
            shell.ExpectFailure(ExitCode.OutcomeUnknown, "apply ~ -y", "it is safe to run the command again")
            Expect.equal (List.ofSeq site.State.Calls) [ "IterateRange"; "Page"; "Txn" ] "the calls"
        })

let all =
    testList
        "regatta apply"
        [ basics
          pruning
          badInput
          conflicts
          Tier.medium racingPrunes
          racingRevert
          racingDelete
          Tier.medium large
          Tier.medium raisedLimit
          limitOfLeaderSite
          atFollower
          unknownOutcome ]
