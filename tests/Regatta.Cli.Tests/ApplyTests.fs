/// `regatta apply`, with real nodes.
module ApplyTests

open System
open System.IO
open Expecto
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Testing.Nodes
open Workspace

let private manyKeys count (value: string) = String.concat "" [ for number in 1..count -> $"k{number}: {value}\n" ]

let private expectConflict (shell: Shell) (apply: string) (others: string list) (reason: string) =
    let before = ref ""

    let meanwhile () =
        List.iter shell.Do others
        before.Value <- shell.Keys

    let code, errors = shell.Confirm(apply, meanwhile)
    Expect.stringContains errors $"regatta: {reason} after the plan was made; nothing was written" $"%A{others}"
    Expect.equal (code, shell.Keys) (ExitCode.Failed, before.Value) $"%A{others}"

let private basics =
    oneSite "writes one revision after confirmation, and nothing without changes" (fun shell ->
        shell.Write [ "in/a", "1"; "in/db/url", "x"; "in/.git/config", "hidden" ]
        Expect.equal (shell.Output(0, "apply ~/in --prefix app --dry-run")) "+ app/a\n    + 1\n+ app/db/url\n    + x\n" "the plan"
        shell.Fails(ExitCode.Usage, "apply ~/in --prefix app", "needs confirmation; nothing was changed\n  read the plan, then add --yes")
        Expect.equal (shell.Output(0, "apply ~/in --prefix app -y")) "revision 1\ncreated 2\nupdated 0\ndeleted 0\n" "the first run"
        Expect.equal (shell.Output(0, "apply ~/in --prefix app/")) "revision 1\ncreated 0\nupdated 0\ndeleted 0\n" "the second run"
        Expect.equal shell.Keys "app/a=1 app/db/url=x" "the keys"

        shell.Write [ "keys.yaml", "a: 1.10\ndb:\n  tls: no\n"; "keys.json", """{"a": 1.10, "db/tls": "no"}""" ]
        shell.Fails(ExitCode.Ok, "apply ~/keys.yaml --prefix app -y -m ticket-7", "plan: each entry of the file becomes a key")
        Expect.stringContains (shell.Output(0, "kv history app/a")) "ticket-7" "the message"
        Expect.equal shell.Keys "app/a=1.10 app/db/tls=no app/db/url=x" "scalars are stored as written"
        shell.Do "diff ~/keys.json --prefix app")

let private pruning =
    oneSite "--prune needs rights only for its prefix, and spares leased keys and other folders" (fun shell ->
        List.iter shell.Do [ "kv put app/old 1"; "kv put app/lock 1 --ttl 1h"; "kv put apple 1" ]
        let root = shell.Output(0, "access token create root").Trim()
        shell.Do $"access grant root * admin --token={root}"
        shell.Do $"access grant ci default read,write --prefix app/ --token={root}"
        let ci = shell.Output(0, $"access token create ci --token={root}").Trim()
        shell.Write [ "in/a", "1"; "leased/lock", "1" ]
        shell.Do $"apply ~/in --prefix app --prune -y --token={ci}"
        shell.Fails(ExitCode.Failed, $"apply ~/in --prefix other -y --token={ci}", "these keys")
        shell.Fails(ExitCode.Failed, $"apply ~/leased --prefix app -y --token={ci}", "key app/lock has a lease")
        Expect.equal (shell.Output(0, $"kv range --all --keys-only -o simple --token={root}")) "app/a\napp/lock\napple\n" "the keys")

let private badInput =
    oneSite "refuses bad input and writes nothing" (fun shell ->
        shell.Do "kv put keep 1"
        shell.Write [ "empty/.gitkeep", ""; "link/a", ""; "pipe/a", ""; "blank/%", "" ]
        shell.Write [ "list.yaml", "a: 1\nb: [1]"; "null.yaml", "a:"; "twice.yaml", "a/b: 1\na: {b: 2}"; "loop.yaml", "a: &x {b: *x}" ]
        shell.Write [ "cut.json", "{"; "a.txt", "" ]
        shell.Write [ "json/a.json", "{\n\"a\": 1,,}"; "yaml/a.yml", "a: 1\n---\nb: c: d"; "open/a.yaml", "a: [1\nb: 2\n" ]
        shell.Link("link/secret", shell.Path "a.txt")
        Machine.must "mkfifo" [ shell.Path "pipe/fifo" ] |> ignore

        for arguments, reason in
            [ "~/typo", "typo does not exist"
              "~/empty", "defines no keys"
              "~/link", "secret is a symbolic link"
              "~/pipe", "fifo is not a regular file"
              "~/blank", "defines an empty key"
              "~/blank --prefix ", "--prefix is empty"
              "", "the path is empty"
              "~/list.yaml", "line 2: b is a list"
              "~/null.yaml", "a has no value"
              "~/twice.yaml", "a/b is defined twice"
              "~/loop.yaml", "an anchor contains itself"
              "~/cut.json", "cut.json, line 1"
              "~/list.yaml", "apply its directory"
              "~/json", "json/a.json, line 2: this is not JSON"
              "~/yaml", "yaml/a.yml, line 3: this is not YAML"
              "~/open", "this is not YAML"
              "~/a.txt", "must end in .yaml" ] do
            shell.Fails(ExitCode.Usage, $"apply {arguments} --prune -y", reason)

        Expect.equal shell.Keys "keep=1" "the keys"
        shell.Do "apply ~/json --no-validate -y"
        // The broken file is unchanged now.
        shell.Write [ "json/b.json", "\uFEFF// comment\n{}"; "json/c.yaml", "a: !Ref x\n---\n- b" ]
        shell.Do "apply ~/json -y")

let private conflicts =
    oneSite "fails cleanly if another apply or any other write changes its keys after the plan" (fun shell ->
        shell.Write
            [ "old.yaml", "{b: 1, d: 1, f: 1}"; "mine.yaml", "{b: 2, d: 1, n: 1}"; "theirs.yaml", "{b: 1, d: 3}"; "z.yaml", "z: 1" ]

        expectConflict shell "apply ~/mine.yaml --prune" [ "apply ~/z.yaml --prune -y" ] "z changed"
        let always = [ "apply ~/theirs.yaml -y", "d"; "kv put b 1", "b"; "kv put n 9", "n"; "kv del b", "b"; "kv del d", "d" ]
        let withPrune = [ "kv put a 9", "a"; "kv put c 9", "c"; "kv put z 9", "z"; "kv put f 9", "f"; "kv del f", "f" ]

        for apply, writes in [ "apply ~/mine.yaml", always; "apply ~/mine.yaml --prune", always @ withPrune ] do
            for write, key in writes do
                shell.Do "apply ~/old.yaml --prune -y"
                expectConflict shell apply [ write ] $"{key} changed"

        let code, errors = shell.Confirm("apply ~/mine.yaml", fun () -> shell.Do "kv put c 9")
        Expect.equal (code, shell.Keys) (ExitCode.Ok, "b=2 c=9 d=1 n=1") $"other keys are no conflict: {errors}")

let private large =
    oneSite "changes up to 10,000 keys, refuses a larger change, and detects conflicts in a larger folder" (fun shell ->
        let megabytes count = String('\000', count * 1_000_000)
        shell.Write [ "1.yaml", manyKeys 10_000 "1"; "2.yaml", manyKeys 10_000 "2"; "more.yaml", manyKeys 10_001 "2" ]
        shell.Write [ "value/a", ""; "value/big", megabytes 3; "sum/a", megabytes 2; "sum/b", megabytes 2; "sum/c", megabytes 2 ]
        shell.Fails(ExitCode.Ok, "apply ~/more.yaml --dry-run", "too large for nodes with the default limits")
        shell.Fails(ExitCode.Failed, "apply ~/more.yaml -y", "or raise limits.max-txn-operations")
        shell.Fails(ExitCode.Failed, "apply ~/sum -y", "or raise limits.max-request-bytes")
        shell.Fails(ExitCode.Failed, "apply ~/value -y", "big: the value has 3000000 bytes")
        Expect.stringStarts (shell.Output(0, "apply ~/1.yaml -y")) "revision 1\ncreated 10000\n" "nothing was written before"
        Expect.stringContains (shell.Output(0, "apply ~/2.yaml --prune -y")) "updated 10000\n" "all keys at once"
        expectConflict shell "apply ~/more.yaml" [ "kv del k7" ] "k7 changed"
        Expect.stringContains (shell.Output(0, "apply ~/more.yaml -y")) "created 2\n" "a small change in a large folder")

let private atFollower =
    twoSites "at a follower site notices a replaced table, and never plans from stale data" (fun leader follower cut ->
        leader.Write [ "in/a", "1" ]

        for shell in [ follower; leader ] do
            let replace () =
                List.iter leader.Do [ "table delete default -y"; "table create default"; $"kv put b 1 --session ~/{shell.Endpoint}" ]
                follower.Do $"kv get b --session ~/{shell.Endpoint}"

            let code, errors = shell.Confirm("apply ~/in", replace)
            Expect.stringContains errors "the table was replaced or recovered after the plan" "the reason"
            Expect.equal (code, leader.Keys) (ExitCode.Failed, "b=1") "nothing is written"

        follower.Do "status --wait 60s"
        follower.Do(Array.last (follower.Run("apply ~/in -y").Errors.TrimEnd().Split ": regatta ") + " -y")
        Expect.equal leader.Keys "b=1" "the printed command undoes the apply"
        follower.Do "apply ~/in -y"
        cut ()
        leader.Do "kv put a 2"
        follower.Fails(ExitCode.Unreachable, "apply ~/in -y", "leader site")
        follower.Fails(ExitCode.Unreachable, "diff ~/in", "leader site")
        follower.Do "diff ~/in --local"
        Expect.equal (leader.Output(1, $"diff --to-endpoints {follower.Endpoint}")) "~ a\n    - 2\n    + 1\n" "the sites differ")

let private unknownOutcome =
    testCaseTask "reports a lost reply as an unknown outcome, and does not repeat the write" (fun () ->
        task {
            use scratch = new Scratch()
            use! site = FakeSite.start ()
            let lost = RpcException(Status(StatusCode.Unknown, "lost"))
            site.State.Fault <- fun call _ -> if call = "Txn" then raise lost else Threading.Tasks.Task.CompletedTask
            let shell = Shell(scratch.Path, site.Endpoint)
            shell.Write [ "a", "1" ]
            shell.Fails(ExitCode.OutcomeUnknown, "apply ~ -y", "it is safe to run the command again")
            Expect.equal (List.ofSeq site.State.Calls) [ "IterateRange"; "Page"; "Txn" ] "the calls"
        })

let all = testList "regatta apply" [ basics; pruning; badInput; conflicts; large; atFollower; unknownOutcome ]
