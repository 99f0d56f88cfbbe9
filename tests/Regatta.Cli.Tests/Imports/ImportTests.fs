/// `regatta import` and `regatta import --prune` with real nodes.
module ImportTests

open System.Text.Json
open System.Threading
open Expecto
open Regatta.Cli.Running
open Workspace

let private lines (pairs: (string * string) list) =
    String.concat "" [ for key, value in pairs -> $"{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n" ]

let private writeFeed (shell: Shell) pairs = shell.Write [ "feed", lines pairs ]
let private numberedPairs first last value = [ for i in first..last -> $"k%04d{i}", value ]

let private load (shell: Shell) pairs =
    writeFeed shell pairs
    shell.Do "import ~/feed"

let private expectTable (shell: Shell) pairs = Expect.equal (shell.Output(ExitCode.Ok, "export")) (lines (List.sort pairs)) "the table"

let private field (shell: Shell) key (name: string) =
    use pair = JsonDocument.Parse(shell.Output(ExitCode.Ok, $"kv get {key} -o jsonl"))
    pair.RootElement.GetProperty(name).GetInt32()

let private prune = "import ~/feed --prune"

let private expectCounts (shell: Shell) options (expected: string) =
    Expect.equal (shell.Output(ExitCode.Ok, prune + options).Trim().Replace("\n", ", ")) expected "the counts"

/// Gives alice the rights, and returns the options with root's token and with hers.
let private grantAlice (shell: Shell) (grants: string list) =
    let token (name: string) (options: string) = "--token " + shell.Output(ExitCode.Ok, $"access token create {name}{options}").Trim()
    let root = token "root" ""

    for grant in "root * admin" :: List.map ((+) "alice default ") grants do
        shell.Do $"access grant {grant} {root}"

    root, token "alice" $" {root}"

let private batches =
    [ twoSites "shares revisions between records, but writes each record of a key in order" (fun leader follower _ ->
          load follower (numberedPairs 1 1000 "old" @ [ "k1000", "newer"; "k0001", "new"; "k1000", "new" ])
          expectTable leader ([ "k0001", "new"; "k1000", "new" ] @ numberedPairs 2 999 "old")
          Expect.equal (field leader "k1000" "version") 3 "the version"
          Expect.isLessThan (field leader "k1000" "mod_revision") 200 "the revisions")

      oneSiteWith "--limits.max-txn-operations 3 --limits.max-value-bytes 10" "obeys small limits, and names the line" (fun shell ->
          let tooLarge = numberedPairs 1 99 "v" @ [ "big", "elevenbytes" ] @ numberedPairs 100 200 "v"
          writeFeed shell tooLarge
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes", "line 100: the value has 11 bytes, which exceeds limits.max-value-bytes")
          expectTable shell []
          shell.ExpectFailure(ExitCode.Failed, "import ~/feed", "line 100: value length exceeded")
          shell.Do "import ~/feed --from-line 101"
          expectTable shell (numberedPairs 1 200 "v")
          writeFeed shell (numberedPairs 11 210 "w")
          expectCounts shell " --yes" "created 10, updated 190, deleted 10, unchanged 0, skipped 0")

      oneSite "stops at a missing table, even with --continue" (fun shell ->
          writeFeed shell (numberedPairs 1 2000 "v")
          let result = shell.Run "import ~/feed -t typo --continue --concurrency 1"
          Expect.stringContains result.Errors "table not found" "the error"
          Expect.notEqual result.Output "written 0\nfailed 2000\n" "it has tried every record")

      oneSite "waits for a write rate limit, but no longer than --retry-for" (fun shell ->
          shell.Do "limit set write-rate * 20/s"
          load shell (numberedPairs 1 800 "v")
          expectTable shell (numberedPairs 1 800 "v")
          shell.Do "limit set write-rate * 1KiB/s"
          shell.ExpectFailure(ExitCode.Failed, "import ~/feed --retry-for 1ms --continue", "write rate limit"))

      oneSite "skips only the records that the caller may not write, and --prune must read all keys" (fun shell ->
          let _, token = grantAlice shell [ "read,write --prefix k" ]
          writeFeed shell (numberedPairs 1 5 "v" @ [ "other", "v" ] @ numberedPairs 6 9 "v")
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes {token}", "read these keys")
          let result = shell.Run $"import ~/feed --continue {token}"
          Expect.equal result.Output "written 9\nfailed 1\n" "the counts"
          Expect.stringContains result.Errors "line 6: " "the line")

      oneSite "writes to a draft, but --prune refuses a staged table and its draft" (fun shell ->
          shell.Write [ "plan.yaml", "rings: [{name: canary, sites: [default]}, {name: world}]" ]
          shell.Do "release init default --plan ~/plan.yaml"
          writeFeed shell (numberedPairs 1 50 "v")
          Expect.equal (shell.Output(ExitCode.Ok, "import ~/feed -t default@draft")) "written 50\nfailed 0\n" "the counts"
          Expect.equal ((shell.Run "import ~/feed").Errors.Split("regatta: ").Length - 1) 1 "one error for all refused batches"

          for table in [ "default"; "default@draft" ] do
              shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes -t {table}", "cannot prune")) ]

let private pruning =
    [ twoSites "writes only the differences at a follower site, and fails if that is cut off" (fun leader follower cut ->
          load leader (numberedPairs 1 500 "old")
          let expected = [ "a", "" ] @ numberedPairs 51 400 "old" @ numberedPairs 401 520 "new"
          writeFeed leader (("k0100", "overwritten") :: List.rev expected)
          let plan = follower.Output(ExitCode.Ok, $"{prune} --dry-run")
          Expect.stringContains plan "21 to create, 100 to update, 50 to delete, 350 unchanged" "the plan"
          Expect.stringContains plan "not atomic" "the plan"
          expectCounts follower " --yes" "created 21, updated 100, deleted 50, unchanged 350, skipped 0"
          expectTable leader expected
          Expect.equal (field leader "k0100" "version") 1 "an unchanged key"
          expectCounts follower "" "created 0, updated 0, deleted 0, unchanged 471, skipped 0"
          cut ()
          leader.Do "kv put a changed"
          follower.Output(ExitCode.Unreachable, $"{prune} --yes --timeout 1s --retry-for 1ms") |> ignore)

      oneSite "changes nothing if the input is malformed or cut short, or without confirmation" (fun shell ->
          load shell (numberedPairs 1 100 "old")
          shell.Write [ "feed", lines (numberedPairs 1 100 "new") + "{" ]
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes", "line 101: this is not JSON")
          writeFeed shell (numberedPairs 12 300 "new")
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes", "would delete 11 of 100 keys")
          shell.ExpectFailure(ExitCode.Usage, $"{prune} --max-delete-percent 11", "needs confirmation")
          shell.ExpectFailure(ExitCode.Usage, $"{prune} --yes --continue", "cannot be used with")
          shell.ExpectFailure(ExitCode.Usage, $"{prune} --yes --from-line 2", "cannot be used with")
          shell.ExpectFailure(ExitCode.Usage, "import ~/feed --max-delete-percent 5", "needs --prune")
          expectTable shell (numberedPairs 1 100 "old")
          writeFeed shell []
          expectCounts shell " --yes --max-delete-percent 100" "created 0, updated 0, deleted 100, unchanged 0, skipped 0")

      oneSite "leaves leased keys, and keys that change after the comparison" (fun shell ->
          load shell [ for key in "abcdef" -> string key, "old" ]
          List.iter shell.Do [ "kv put x leased --ttl 1h"; "kv put y leased --ttl 1h" ]
          writeFeed shell [ for key in "cdefghx" -> string key, "new" ]
          let others = [ "kv put a theirs"; "kv put c theirs"; "kv del d"; "kv put e new"; "kv put g theirs"; "kv put z theirs" ]
          let code, errors = shell.Confirm($"{prune} --max-delete-percent 50", fun () -> List.iter shell.Do others)
          Expect.equal code ExitCode.Ok errors
          Expect.stringContains errors "ignoring 2 keys with a lease" "the plan"
          Expect.stringContains errors "skipped 4 keys" "the warning"
          Expect.equal shell.Keys "a=theirs c=theirs e=new f=new g=theirs h=new x=leased y=leased z=theirs" "the table")

      oneSite "writes nothing if the table would exceed its quota halfway" (fun shell ->
          let large = String.replicate 40_000 "x"
          load shell [ "a", "small"; "b", large ]
          shell.Do "limit set table-size default 64KiB"
          writeFeed shell [ "a", large; "b", "small" ]
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --yes", "the import does not fit"))

      oneSite "deletes nothing after a put fails or an interruption, and can be repeated" (fun shell ->
          load shell (numberedPairs 1 100 "old")
          let expected = numberedPairs 2 100 "new" @ [ "large", String.replicate 100_000 "x" ]
          writeFeed shell expected
          let code, errors = shell.Confirm(prune, fun () -> shell.Do "limit set table-size default 64KiB")
          Expect.equal code ExitCode.Failed errors
          Expect.stringContains errors "line 100: the write does not fit" "the error"
          shell.Do "limit set table-size default unlimited"
          shell.Do "limit set write-rate * 1KiB/s"
          let expected = expected @ [ "last", "v" ]
          writeFeed shell expected
          use interrupt = new CancellationTokenSource()

          let running =
              Run.withSetup { shell.Setup with Interrupted = interrupt.Token } (shell.Words $"{prune} --yes --concurrency 1")
          // The large value uses up the rate limit, so the last put has to wait.
          SpinWait.SpinUntil(fun () -> running.IsCompleted || (shell.Run "kv get large").Code = ExitCode.Ok)
          interrupt.Cancel()
          Expect.equal (wait running).Code ExitCode.Interrupted "the exit code"
          shell.Do "kv get k0001"
          shell.Do "limit set write-rate * unlimited"
          shell.Do $"{prune} --yes"
          expectTable shell expected)

      twoSites "writes nothing to a table that was recreated after the comparison" (fun leader follower _ ->
          writeFeed leader (numberedPairs 1 300 "v")

          for shell, table in [ leader, "a"; follower, "b" ] do
              shell.Do $"table create {table}"
              let recreate () = List.iter leader.Do [ $"table delete {table} --yes"; $"table create {table}" ]
              let code, errors = shell.Confirm($"{prune} -t {table}", recreate)
              Expect.stringContains errors "was recreated, restored or recovered" "the error"
              Expect.equal (code, leader.Output(ExitCode.Ok, $"export -t {table}")) (ExitCode.Failed, "") "the code and the table") ]

let private prefixes =
    [ oneSite "goes before each key, and the export of JSON values imports as the same bytes" (fun shell ->
          shell.Write [ "feed", """{"key":"tea","value":{"price": 1.50}}""" + "\n" + """{"key_b64":"/w==","value":"b"}""" ]
          List.iter shell.Do [ "import ~/feed --prefix shop/"; "export ~/dump"; "table create copy"; "import ~/dump -t copy" ]
          Expect.equal shell.Keys """shop/tea={"price": 1.50} shop/\xff=b""" "the table"
          shell.Do "diff --to-table copy")

      oneSite "limits what --prune compares, counts and deletes, and needs rights only under the prefix" (fun shell ->
          load shell (numberedPairs 1 100 "v" @ [ for key in "shop shop/a shop/b shop/c shop0 shopping/a".Split ' ' -> key, "old" ])
          let root, alice = grantAlice shell [ "read,write --prefix shop/" ]
          writeFeed shell [ "a", "old"; "b", "new"; "d", "new" ]
          let options = $" --prefix shop/ {alice}"
          shell.ExpectFailure(ExitCode.Failed, $"{prune}{options} --yes", "would delete 1 of 3 keys in shop/ in table default")
          let plan = shell.Output(ExitCode.Ok, $"{prune}{options} --dry-run --max-delete-percent 34")
          Expect.stringContains plan "shop/ in table default: 1 to create, 1 to update, 1 to delete, 1 unchanged" "the plan"
          expectCounts shell $"{options} --yes --max-delete-percent 34" "created 1, updated 1, deleted 1, unchanged 1, skipped 0"
          let shop = [ "shop", "old"; "shop/a", "old"; "shop/b", "new"; "shop/d", "new"; "shop0", "old"; "shopping/a", "old" ]
          Expect.equal (shell.Output(ExitCode.Ok, $"export {root}")) (lines (numberedPairs 1 100 "v" @ shop)) "the table")

      oneSite "reads what export wrote for the same prefix, with any separator" (fun shell ->
          load shell [ "a/1", "v"; "a:1", "v"; "b/1", "v" ]

          for prefix in [ "a/"; "a:" ] do
              List.iter shell.Do [ $"export ~/feed --prefix {prefix}"; $"kv put {prefix}1 bad"; $"kv put {prefix}stray bad" ]
              shell.Do $"{prune} --prefix {prefix} --yes --max-delete-percent 100"
              shell.Do $"import ~/feed --prefix {prefix}"
              Expect.equal shell.Keys "a/1=v a:1=v b/1=v" "the table")

      oneSite "is refused without a separator, with --replace, for an empty key, and if only some keys have it" (fun shell ->
          let before = [ "other", "v"; "shop/a", "v" ]
          load shell before
          let force = "--yes --max-delete-percent 100"
          shell.ExpectFailure(ExitCode.Usage, $"{prune} --prefix shop {force}", "must end with a slash")
          shell.ExpectFailure(ExitCode.Usage, $"{prune} --prefix  {force}", "--prefix is empty")
          shell.ExpectFailure(ExitCode.Usage, $"import ~/feed --replace --prefix shop/ {force}", "outside the prefix")
          shell.Do "export ~/feed"
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --prefix shop/ {force}", "line 2: the key begins with shop/, but the first key")
          writeFeed shell (List.rev before)
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --prefix shop/ {force}", "line 2: the key lacks shop/, but the first key has it")
          writeFeed shell [ "", "v" ]
          shell.ExpectFailure(ExitCode.Failed, "import ~/feed --prefix shop/", "line 1: the key is empty")
          expectTable shell before)

      oneSite "does not hide the other keys from the quota check of --prune" (fun shell ->
          let large = String.replicate 40_000 "x"
          load shell [ "other", large ]
          shell.Do "limit set table-size default 64KiB"
          writeFeed shell [ "a", large ]
          shell.ExpectFailure(ExitCode.Failed, $"{prune} --prefix shop/ --yes", "the import does not fit")) ]

let tests = testList "regatta import" [ yield! batches; testList "--prune" pruning; testList "--prefix" prefixes ]
