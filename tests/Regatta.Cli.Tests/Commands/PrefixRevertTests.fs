module PrefixRevertTests

open Expecto
open Regatta.Cli.Running
open Workspace

/// Tenant a makes three mistakes after revision 3, and tenant b makes a good change.
let private case name (body: Shell -> unit) =
    oneSiteWith "--limits.max-request-bytes 64KiB --limits.max-value-bytes 50000" name (fun shell ->
        List.iter shell.Do [ "kv put a/1 good"; "kv put a/2 good"; "kv put b/1 good"; "backup create ~/backups" ]
        List.iter shell.Do [ "kv del --prefix a/ --yes"; "kv put a/2 bad"; "kv put a/3 bad"; "kv put b/1 newer" ]
        body shell)

let private expected = "a/1=good a/2=good b/1=newer"

let tests =
    testList
        "regatta table revert --prefix"
        [ case "puts one prefix back in one revision, with rights to that prefix only" (fun shell ->
              let root = "--token=" + shell.Output(ExitCode.Ok, "access token create root").Trim()
              shell.Do $"access grant root * admin {root}"
              shell.Do $"access grant a default read,write --prefix a/ {root}"
              let tenant = "--token=" + shell.Output(ExitCode.Ok, $"access token create a {root}").Trim()
              let revert = $"table revert default --to 3 {tenant}"

              for others in [ ""; " --prefix b/"; " --prefix a" ] do
                  shell.ExpectFailure(ExitCode.Failed, $"{revert} --yes{others}", "may not")

              Expect.isFalse (shell.Output(ExitCode.Ok, $"{revert} --prefix a/ --dry-run").Contains "b/1") "the plan names another tenant"
              Expect.stringContains (shell.Output(ExitCode.Ok, $"{revert} --prefix a/ --yes")) "revision 8\nchanged 3" "the result"
              shell.Do $"access grant * default read {root}"
              Expect.equal shell.Keys expected "the table")

          case "matches a restored table" (fun shell ->
              List.iter shell.Do [ "backup restore ~/backups --as old"; "table revert default --prefix a/ --like old --yes" ]
              Expect.equal shell.Keys expected "the table")

          case "is not limited by the changes of other prefixes" (fun shell ->
              let keys = [ for number in 1..4 -> $"c/{number}" ]
              keys |> List.iter (fun key -> shell.Do $"""kv put {key} {String.replicate 40_000 "x"}""")
              List.iter shell.Do [ "kv del --prefix c/ --yes"; "kv del a/3" ]
              shell.ExpectFailure(ExitCode.Failed, "table revert default --to 11 --yes", "too many differences")
              shell.Do "table revert default --prefix a/ --to 11 --yes"
              Expect.equal shell.Keys "a/2=bad a/3=bad b/1=newer" "the table")

          case "keeps a key that is written after the plan, and is refused beside a key" (fun shell ->
              let revertAround write = shell.Confirm("table revert default --prefix a/ --to 3", (fun () -> shell.Do write), "default")
              Expect.isFalse ((snd (revertAround "kv put b/1 newer")).Contains "warning") "a warning about another prefix"
              shell.Do "kv put a/2 bad"
              let code, errors = revertAround "kv put a/2 later"
              Expect.stringContains errors "others wrote to the table" "the warning"
              Expect.equal (code, shell.Keys) (ExitCode.Ok, "a/1=good a/2=later b/1=newer") "the table"
              shell.ExpectFailure(ExitCode.Usage, "table revert default a/1 --prefix a/ --to 3", "either KEY or --prefix")) ]
