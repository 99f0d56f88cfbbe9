/// `regatta apply --admin` and `regatta export --admin`.
module AdminFileTests

open System.IO
open System.Text
open Expecto
open Regatta.Cli.Running
open Workspace

let private file =
    """tables: [default, routing, tenant-1]
rules:
  - { who: gateway, tables: routing, prefix: "eu/é: #", rights: read }
  - { who: "group:ops", tables: "tenant-*", rights: [read, write] }
  - { who: root, tables: "*", rights: admin }
table-size: { "tenant-*": 1MiB, routing: 1000 }
write-rate: { "*": "100/s,1MiB/s" }
"""

/// The body gets a function that adds root's token to a command. The site has no rules yet.
let private case name (body: Shell -> (string -> string) -> unit) =
    oneSite name (fun shell ->
        let token = shell.Output(ExitCode.Ok, "access token create root").Trim()
        shell.Write [ "site.yaml", file ]
        body shell (fun line -> $"{line} --token={token}"))

let private apply = "apply --admin ~/site.yaml"

let private applying =
    [ case "shows the plan, makes the changes once, and reads what the export writes" (fun shell root ->
          let empty = shell.Output(ExitCode.Ok, "export --admin")
          let plan = shell.Output(ExitCode.Ok, root $"{apply} --dry-run")

          for line in [ "create table routing"; "set table-size of tenant-* to 1MiB"; "grant read,write on tenant-* for group:ops" ] do
              Expect.stringContains plan line "the plan"

          Expect.equal (shell.Output(ExitCode.Ok, "export --admin")) empty "a dry run changes nothing"
          Expect.equal (shell.Output(ExitCode.Ok, root apply)) "changes 8\n" "the first run"
          Expect.equal (shell.Output(ExitCode.Ok, root $"{apply} --prune")) "changes 0\n" "the second run"
          shell.Do(root "export --admin ~/site.yaml")
          Expect.stringContains (File.ReadAllText(shell.Path "site.yaml")) "prefix: \"eu/é: #\", rights: [read]" "the export"
          Expect.equal (shell.Output(ExitCode.Ok, root $"{apply} --prune")) "changes 0\n" "a run with the export")

      case "reads a file with a byte order mark and Windows line ends, also in UTF-16" (fun shell root ->
          let expected = shell.Output(ExitCode.Ok, root $"{apply} --dry-run")

          for encoding in [ Encoding.UTF8; Encoding.Unicode ] do
              File.WriteAllText(shell.Path "site.yaml", file.ReplaceLineEndings "\r\n", encoding)
              Expect.equal (shell.Output(ExitCode.Ok, root $"{apply} --dry-run")) expected encoding.WebName)

      case "prunes only if asked, only in the file's sections, and keeps the rules of sites" (fun shell root ->
          List.iter (root >> shell.Do) [ apply; "access grant group:us * follow" ]
          shell.Write [ "site.yaml", "rules: [{ who: root, tables: '*', rights: admin }]\nwrite-rate: {}" ]
          Expect.equal (shell.Output(ExitCode.Ok, root apply)) "changes 0\n" "without --prune"
          Expect.equal (shell.Output(ExitCode.Ok, root $"{apply} --prune")) "changes 3\n" "two rules and a rate"
          let site = shell.Output(ExitCode.Ok, root "export --admin")

          for kept in [ "tenant-1"; "group:us"; "1MiB"; "write-rate: {}" ] do
              Expect.stringContains site kept "the site")

      case "deletes a table only after the confirmation, and changes nothing without it" (fun shell root ->
          List.iter (root >> shell.Do) [ apply; "kv put k v -t tenant-1" ]
          shell.Write [ "site.yaml", "tables: [default, routing, new]" ]
          shell.ExpectFailure(ExitCode.Usage, root $"{apply} --prune", "delete table tenant-1, which has 1 key")
          shell.ExpectFailure(ExitCode.Failed, root "kv get k -t new", "table not found")
          let recreate () = List.iter (root >> shell.Do) [ "table delete tenant-1 --yes"; "table create tenant-1" ]
          let _, errors = shell.Confirm(root $"{apply} --prune", recreate, "tenant-1")
          Expect.stringContains errors "was replaced by someone else" "a table that the plan did not show"
          Expect.equal (shell.Output(ExitCode.Ok, root $"{apply} --prune --yes")) "changes 2\n" "with --yes")

      case "never locks out its caller" (fun shell root ->
          shell.ExpectFailure(ExitCode.Failed, apply, "would lock you out; nothing was changed")
          shell.ExpectFailure(ExitCode.Failed, "kv get k -t routing", "table not found")
          shell.Do(root apply)

          for rules in [ "[]"; "[{ who: root, tables: '*', rights: read }]"; "[{ who: rot, tables: '*', rights: admin }]" ] do
              shell.Write [ "site.yaml", $"rules: {rules}" ]
              shell.ExpectFailure(ExitCode.Failed, root $"{apply} --prune --dry-run", "would lock you out"))

      case "shows a quota that is below a table's size" (fun shell root ->
          shell.Do "kv put key 0123456789"
          shell.Write [ "site.yaml", "table-size: { '*': 40 }" ]
          Expect.stringContains (shell.Output(ExitCode.Ok, root $"{apply} --dry-run")) "table default already uses 45 bytes" "the plan")

      case "names the line of a mistake, before any change" (fun shell root ->
          for text, problem in
              [ "rules: [{ who: a, tables: t, rights: reed }]", "\"reed\" is not a known right"
                "rules: [{ who: a, tables: t, prefix: p, rights: admin }]", "admin applies to whole tables"
                "rules: [{ who: a, tables: t, prefix: '', rights: read }]", "the prefix is empty"
                "rules: [{ who: a, tables: t, rights: read }, { who: a, tables: t, rights: write }]", "this repeats a rule of line 2"
                "rules:", "rules must be a list"
                "rules: [{ who: a, tables: [s, t], rights: read }]", "a rule has one name or pattern"
                "table-size: { 'n*': 1MiB, new: unlimited }", "new is not unlimited, because the limit of n* applies to it"
                "write-rate: { '*-prod': 1/s }", "a pattern can have * only at its end"
                "write-rate: { '*': 100/s,1MiB/s }", "1MiB/s belongs to no identity"
                "tokens: []", "unknown field tokens"
                "table-size: { missing: 1MiB }", "there is no table missing"
                "table-size: { new: 1MB }", "\"1MB\" is not a valid size"
                "write-rate: { 'group:a': 1/s }", "a write rate limit cannot apply to a group" ] do
              shell.Write [ "site.yaml", $"tables: [new]\n{text}" ]
              shell.ExpectFailure(ExitCode.Usage, root apply, $"site.yaml, line 2: {problem}")

          shell.ExpectFailure(ExitCode.Usage, $"{apply} --prefix a/", "--prefix cannot be used with --admin")
          shell.ExpectFailure(ExitCode.Failed, "kv get k -t new", "table not found"))

      twoSites "needs the leader site" (fun _ follower _ -> follower.ExpectFailure(ExitCode.Failed, "export --admin", "is a follower site")) ]

let tests = testList "the administration file" applying
