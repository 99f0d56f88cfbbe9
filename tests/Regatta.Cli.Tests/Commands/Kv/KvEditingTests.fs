/// Conditional writes, `kv put --edit`, `table revert`, `kv ls` and the completion of names, with a real node.
module KvEditingTests

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Cli.Running
open Regatta.Testing
open Launched

/// Runs command lines whose arguments contain no spaces.
type private Shell(regatta: (string * string) list -> string list -> Task<Run.Result>) =
    member _.Run(line: string) = regatta [] (List.ofArray (line.Split ' '))
    member _.Edit(key, editor) = regatta [ "EDITOR", editor ] [ "kv"; "put"; key; "--edit" ]
    member _.Complete(line: string) = regatta [] [ $"[suggest:{line.Length}]"; line ]

    member shell.Do(lines: string list) =
        task {
            for line in lines do
                do! outputOf (shell.Run line) :> Task
        }

let private expectPrints expected (running: Task<Run.Result>) =
    task {
        let! result = running
        expectOutput expected result
    }

let private expectExit code (reason: string) (running: Task<Run.Result>) =
    task {
        let! result = running
        Expect.stringContains result.Errors reason "the reason"
        Expect.equal result.Code code reason
    }

let private withShell name (body: Shell -> Task<unit>) = taskCase name (fun () -> withNode (Shell >> body))

let private conditions =
    withShell "a conditional put writes only if its condition holds" (fun shell ->
        task {
            do! shell.Run "kv put a 1 --if-absent" |> expectPrints [ "revision 1" ]
            do! shell.Run "kv put a 2 --if-revision 1" |> expectPrints [ "revision 2" ]
            do! shell.Run "kv put a 3 --if-absent" |> expectExit ExitCode.Failed "a already exists"
            do! shell.Run "kv put a 3 --if-revision 1" |> expectExit ExitCode.Failed "last changed at revision 2, not 1"
            do! shell.Run "kv put b 3 --if-revision 1" |> expectExit ExitCode.Failed "b does not exist"
            do! shell.Run "kv put b 3 --if-absent --ttl 1h" |> expectExit ExitCode.Usage "cannot be combined with --ttl"
            do! shell.Run "kv get --all" |> expectPrints [ "a\t2" ]
        })

let private conditionalDelete =
    withShell "a conditional delete deletes one key only if its condition holds, and its dry run fails alike" (fun shell ->
        task {
            do! shell.Do [ "kv put a 1"; "kv put a 2"; "kv put b 1" ]

            for mode in [ ""; " --dry-run" ] do
                do! shell.Run $"kv del a --if-revision 1{mode}" |> expectExit ExitCode.Failed "last changed at revision 2, not 1"
                do! shell.Run $"kv del d --if-revision 1{mode}" |> expectExit ExitCode.Failed "d does not exist"

                for range in [ "--prefix a"; "a z" ] do
                    do! shell.Run $"kv del {range} --if-revision 2 --yes{mode}" |> expectExit ExitCode.Usage "applies to one key"

            do! shell.Run "kv del a --if-revision 2 --dry-run" |> expectExit ExitCode.Ok ""
            do! shell.Run "kv get --all" |> expectPrints [ "a\t2"; "b\t1" ]
            let! deleted = rows (shell.Run "kv del a --if-revision 2 --prev-kv")
            Expect.equal deleted.Tail [ [ "deleted 1" ]; [ "a"; "2" ] ] "the deleted pair"
            do! shell.Run "kv get --all" |> expectPrints [ "b\t1" ]
        })

let private stagedDelete =
    Workspace.oneSite "a conditional delete works in a draft, and a staged table refuses it whatever the revision" (fun shell ->
        shell.Write [ "plan.yaml", "rings: [{name: canary, sites: [default]}, {name: world}]" ]
        List.iter shell.Do [ "kv put a 1"; "release init default --plan ~/plan.yaml" ]

        for options in [ "1"; "9"; "1 --dry-run"; "9 --dry-run" ] do
            shell.ExpectFailure(ExitCode.Failed, $"kv del a --if-revision {options}", "default@draft")

        let written = shell.Output(ExitCode.Ok, "kv put a 2 -t default@draft").Trim()
        shell.Do $"kv del a -t default@draft --if-{written}"
        shell.ExpectFailure(ExitCode.NotFound, "kv get a -t default@draft", "is not in table")
        Expect.equal shell.Keys "a=1" "the staged table")

let private editing =
    withShell "edit saves a change, and keeps the text in a file if someone else wrote first" (fun shell ->
        withTempDirectory (fun directory ->
            task {
                Needs.unix "editors that are shell commands"
                do! shell.Edit("a", "echo one >") |> expectPrints [ "revision 1" ]
                do! shell.Edit("a", "echo >>") |> expectExit ExitCode.Ok "no changes"
                do! shell.Edit("a", "false") |> expectExit ExitCode.Failed "exited with code 1"
                do! shell.Do [ "kv put leased 1 --ttl 1h"; @"kv put binary \xff --escaped" ]
                do! shell.Edit("leased", "echo 2 >") |> expectExit ExitCode.Failed "has a lease"
                do! shell.Edit("binary", "echo 2 >") |> expectExit ExitCode.Failed "is not text"

                // This editor reads its text from a pipe, so it runs until the test closes the pipe.
                let pipe = Path.Combine(directory, "pipe")
                let! _ = Diagnostics.Process.RunAsync("mkfifo", [ pipe ])
                let editor = shell.Edit("a", $"cat {pipe} >")
                let! typed = Task.Run(fun () -> File.OpenWrite pipe).WaitAsync timeout
                do! shell.Do [ "kv put a theirs" ]
                typed.Write("mine"B, 0, 4)
                typed.Dispose()
                do! editor |> expectExit ExitCode.Failed "nothing was written"
                let! lost = editor
                let savedPath = Regex.Match(lost.Errors, "kept in (.*)").Groups[1].Value
                Expect.equal (File.ReadAllText savedPath) "mine" "the text"
                Directory.Delete(nonNull (Path.GetDirectoryName savedPath), true)
                do! shell.Run "kv get a" |> expectPrints [ "theirs" ]
            }))

let private reverting =
    withShell "revert restores one key, and refuses points that its history does not cover" (fun shell ->
        task {
            do! shell.Do [ "kv put b 1"; "kv put a 1"; "kv put b 2"; "kv put a 2"; "kv rm a" ]
            do! shell.Run "table revert default a" |> expectPrints [ "revision 6"; "changed 1"; "as_of_revision 4" ]
            do! shell.Run "table revert default a --to 3" |> expectPrints [ "revision 7"; "changed 1"; "as_of_revision 2" ]
            do! shell.Run "kv get --all" |> expectPrints [ "a\t1"; "b\t2" ]
            let! history = rows (shell.Run "kv history a -o simple")

            do!
                shell.Run $"table revert default a --to {(List.last history)[1]}"
                |> expectPrints [ "revision 7"; "changed 0"; "as_of_revision 7" ]

            do!
                shell.Run $"table revert default --dry-run --to {(List.last history)[1]}"
                |> expectExit ExitCode.Ok "content of revision 7"

            do! shell.Do [ "table revert default a --to 5" ]
            do! shell.Run "kv ls" |> expectPrints [ "b" ]
            do! shell.Run "table revert default a --to 1" |> expectExit ExitCode.Failed "history starts at revision 2"
            do! shell.Run "table revert default a --to 5h" |> expectExit ExitCode.Failed "history starts at revision 2"
            do! shell.Run "table revert default a --to 99" |> expectExit ExitCode.Failed "in the future"
            do! shell.Run "table revert default c" |> expectExit ExitCode.NotFound "no history"
            do! shell.Do [ "kv put lock 1 --ttl 1h"; "kv rm lock" ]
            do! shell.Run "table revert default lock" |> expectExit ExitCode.Failed "had a lease"
        })

let private listing =
    withShell "ls and completion show one level of folders, across pages" (fun shell ->
        withTempDirectory (fun directory ->
            task {
                let many = [ for i in 1000..2100 -> $"a/big/{i}" ]
                let file = Path.Combine(directory, "txn")
                File.WriteAllLines(file, "success:" :: [ for key in "a" :: "a/big0" :: "a/c/d" :: "b" :: many -> $"put {key} 1" ])
                do! shell.Do [ $"kv txn {file}"; "table create docks"; "kv put -t docks north 1"; @"kv put -t docks n\x1b 1 --escaped" ]
                do! shell.Do [ "kv put -t docks -- --endpoints=evil 1" ]
                do! shell.Run "kv ls" |> expectPrints [ "a"; "a/"; "b" ]
                do! shell.Run "kv ls a" |> expectPrints [ "a/big/"; "a/big0"; "a/c/" ]
                do! shell.Run "kv ls a/big/" |> expectPrints many
                do! shell.Run "kv ls c" |> expectExit ExitCode.NotFound "no keys that start with c/"
                do! shell.Complete "regatta kv get a/b" |> expectPrints [ "a/big/"; "a/big0" ]
                do! shell.Complete "regatta kv put -t docks " |> expectPrints [ "north" ]
                do! shell.Complete "regatta kv get -t " |> expectPrints [ "default"; "docks" ]
                do! shell.Complete "regatta table rm do" |> expectPrints [ "docks" ]
            }))

let private commonPrefix =
    Workspace.oneSite "completion of more keys than it lists has the common prefix of all of them" (fun shell ->
        let numbered (folder: string) count = [ for i in 0 .. count - 1 -> $"{folder}/%06d{i}" ]
        let binary = [ for i in 0..1000 -> $"hidden/1\\u001b{i}" ]
        let keys = numbered "near" 1001 @ numbered "far" 1100 @ numbered "exact" 1000 @ numbered "hidden" 1000 @ binary
        let records = [ for key in "far/1\\u001b" :: "far/2" :: "hidden/2" :: keys -> $$"""{"key":"{{key}}","value":""}""" ]
        shell.Write [ "feed", String.concat "\n" records ]
        shell.Do "import ~/feed"

        let complete (typed: string) =
            let line = $"regatta kv get {typed}"
            let output = Workspace.wait (outputOf (Run.withSetup shell.Setup [ $"[suggest:{line.Length}]"; line ]))
            List.ofArray (output.Split('\n', StringSplitOptions.RemoveEmptyEntries))

        Expect.equal (complete "exact/") (numbered "exact" 1000) "no key is left out"
        Expect.equal (complete "near/") (numbered "near" 1001) "the last key shortens the common prefix"
        Expect.equal (complete "far/") (numbered "far" 1001 @ [ "far/2" ]) "it shrinks in two steps"
        Expect.isEmpty (complete "hidden/") "the common prefix is unknown")

let all = testList "editing keys" [ conditions; conditionalDelete; stagedDelete; editing; reverting; listing; commonPrefix ]
