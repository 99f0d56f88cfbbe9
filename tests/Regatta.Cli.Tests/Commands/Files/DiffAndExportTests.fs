/// `regatta diff`, `regatta export`, and the mapping between keys and paths.
module DiffAndExportTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open FsCheck.FSharp
open Google.Protobuf
open Regatta.Cli.Files
open Regatta.Cli.Running
open Regatta.Protocol.V1
open Regatta.Testing
open Workspace

let private hostileNames =
    [ yield! ". .. ../../escaped /etc/escaped / // a a/ a/b a//b a/%value A .git/config ..data ..regatta -rf".Split ' '
      yield! [ ".GIT"; ".g\u200Cit"; "%2Egit"; "%252Egit"; "%0A"; "%0a"; ".hidden" ]
      yield! [ "%"; "%25"; "%2E"; "%4"; "100%"; "%more"; "x%more/y"; "..\\up"; " "; "\000"; "\n"; "\027[2J"; "\uFFFD"; "é" ]
      yield!
          [ String('x', 255)
            String('x', 256)
            String('x', 250) + "......"
            String('é', 200)
            String('/', 300)
            String('\001', 1024) ] ]
    |> List.map Bytes.ofText
    |> List.append [ [| 0xFFuy |]; [| 0xC0uy; 0xAFuy |] ]

let private paths =
    let piece = Gen.frequency [ 4, Gen.elements hostileNames; 1, Bytes.trickyBytes ]

    let keys =
        Gen.choose (1, 3)
        |> Gen.bind (fun count -> Gen.listOfLength count piece)
        |> Gen.map (Array.concat >> Array.truncate 1024)

    Property.test "every key of up to 1,024 bytes has a legal, safe path that maps back to it" 2000 keys Bytes.shrink (fun bytes ->
        let key = ByteString.CopyFrom bytes
        let path = KeyFilePathMapper.MapToPaths([ key ])[key]
        Expect.equal (KeyFilePathMapper.ToKey path) key path

        for name in path.Split '/' do
            Expect.isFalse (List.contains name [ ""; "."; ".git"; ".GIT"; ".g\u200Cit" ] || name.StartsWith "..") path
            Expect.isTrue (not (name.Contains '\000') && (Bytes.ofText name).Length <= 255) path)

let private roundTrip =
    oneSite "hostile keys and binary values survive export, sync and apply, and stay inside the directory" (fun shell ->
        Needs.linux "long paths, and names that differ only in case"
        use client = ClientCalls.connect Launched.timeout [ shell.Endpoint ]

        for index, key in List.indexed hostileNames do
            let value = ByteString.CopyFrom(Array.init (index * 9) byte)
            let request = PutRequest(Table = ClientCalls.table, Key = ByteString.CopyFrom key, Value = value)
            wait (client.Kv.PutAsync(request, CancellationToken.None)) |> ignore

        List.iter shell.Do [ "export --dir ~/up/up/exported"; "sync ~/up/up/synced --once"; "table create copy" ]
        Expect.equal (shell.Output(0, "diff ~/up/up/exported --prune")) "" "the export"
        shell.Do "diff ~/up/up/synced --prune"
        shell.Do "diff ~/up/up/synced/..data --prune"
        Expect.equal (shell.Files "up/up/synced") (shell.Files "up/up/exported") "the synced files"
        Expect.hasLength (shell.Files "up/up/exported") hostileNames.Length "one file per key"
        Expect.hasLength (shell.Files "up") (2 * hostileNames.Length) "no file elsewhere"
        Expect.stringContains (shell.Output(1, "diff --to-table copy -o jsonl")) """{"change":"delete","key_b64":"/w=="}""" "JSON"
        shell.Do "apply ~/up/up/exported -t copy -y --no-validate"
        Expect.equal (shell.Output(0, "export -t copy")) (shell.Output(0, "export")) "the copy"

        shell.Do $"kv put {String('x', 5000)} 1"
        shell.ExpectFailure(ExitCode.Failed, "export --dir ~/long", "too long for a path; nothing was exported")
        shell.ExpectFailure(ExitCode.Ok, "sync ~/up/up/synced --once", "too long for a path"))

let private exportAgain =
    oneSite "export asks before it overwrites, deletes only with --prune, and writes through no link" (fun shell ->
        List.iter shell.Do [ "kv put a 1"; "kv put b 1"; "kv put lock 1 --ttl 1h" ]
        shell.Write [ "out/b", "edited"; "out/mine/notes", "mine"; "out/.git/HEAD", "main" ]
        let before = shell.Files "out"
        shell.ExpectFailure(ExitCode.Usage, "export --dir ~/out", "--yes")
        shell.ExpectFailure(ExitCode.NotFound, "export --dir ~/out --prefix typo/ --prune -y", "has no keys")
        shell.Do "export --dir ~/out --prune --dry-run"
        Expect.equal (shell.Files "out") before "nothing has changed"
        shell.Do "export --dir ~/out -y"
        Expect.equal (shell.Files "out") [ "a", "1"; "b", "1"; "mine/notes", "mine" ] "without --prune"

        List.iter shell.Do [ "kv put a/x 2"; "kv put mine 3" ]
        shell.ExpectFailure(ExitCode.Usage, "export --dir ~/out --dry-run", "mine/notes is in the way")
        shell.ExpectFailure(ExitCode.Usage, "export --dir ~/out -y", "mine/notes is in the way of an exported file, and matches no key")
        shell.Do "export --dir ~/out --prune -y"
        Expect.equal (shell.Files "out") [ "a/%value", "1"; "a/x", "2"; "b", "1"; "mine", "3" ] "files and folders trade places"
        Expect.isTrue (File.Exists(shell.Path "out/.git/HEAD")) ".git stays"

        shell.Link("out/link", "b")
        List.iter shell.Do [ "kv put link 1"; "kv put c 1"; "export --dir ~/out" ]

        for key, reason in [ "link", "it is a symbolic link"; "b", "a symbolic link points to it" ] do
            shell.Do $"kv put {key} 2"
            shell.ExpectFailure(ExitCode.Usage, "export --dir ~/out -y", $"{key} cannot be updated, because {reason}")
            shell.Do $"kv put {key} 1")

let private text =
    oneSite "diff shows changed lines, escapes control characters, and exits with 1 only for a difference" (fun shell ->
        List.iter shell.Do [ "kv put a 1\n2\n3\n4\n5\n6\n"; "kv put b x"; "kv put extra \000" ]
        shell.Write [ "in/a", "1\n2\n3\n4\n5\n\027[2J\r\n"; "in/b", "x\n" ]

        let expected =
            "~ a\n      ...\n      3\n      4\n      5\n    - 6\n    + \\x1b[2J\\r\n"
            + "~ b\n    - x\n    + x\n    \\ only the new value ends with a newline\n"

        Expect.equal (shell.Output(1, "diff ~/in")) expected "without --prune"
        Expect.equal (shell.Output(1, "diff ~/in --prune")) (expected + "- extra\n    - (1 byte, not shown)\n") "with --prune"
        let terminal = { shell.Setup with Terminal = true }
        let diffWith setup = (wait (Run.withSetup setup (shell.Words "diff ~/in"))).Output
        Expect.stringContains (diffWith terminal) "\027[31m- 6\027[0m" "a terminal"
        Expect.equal (diffWith { terminal with Environment = ("NO_COLOR", "1") :: terminal.Environment }) expected "NO_COLOR"
        let plan = wait (Run.withSetup terminal (shell.Words "apply ~/in --dry-run"))
        Expect.stringContains plan.Output "\027[31m- 6\027[0m" "a plan in a terminal"
        shell.ExpectFailure(ExitCode.Usage, "diff ~/in -t typo", "table not found")
        shell.ExpectFailure(ExitCode.NotFound, "diff --prefix typo/ --from-revision 1", "has no keys to compare")
        shell.Write [ "ignored/.env", "1" ]
        shell.ExpectFailure(ExitCode.Usage, "diff ~/ignored", "defines no keys")
        shell.ExpectFailure(ExitCode.Usage, "diff", "specify either PATH")
        shell.ExpectFailure(ExitCode.Usage, "diff ~/in --to-table other", "specify either PATH"))

let private revisions =
    oneSite "diff compares two revisions, even while the keys keep changing" (fun shell ->
        List.iter shell.Do [ "kv put p/a 1"; "kv put p/b 1"; "kv put p/a 2"; "kv del p/b"; "kv put q 1"; "kv put p/c 1" ]
        Expect.equal (shell.Output(1, "diff --from-revision 3 -o simple")) "delete\tp/b\ncreate\tp/c\ncreate\tq\n" "to the latest"
        shell.ExpectFailure(ExitCode.Usage, "diff --from-revision 7", "no revision 7")
        use stop = new CancellationTokenSource()
        use client = ClientCalls.connect Launched.timeout [ shell.Endpoint ]

        let writer =
            task {
                while not stop.IsCancellationRequested do
                    for value in [ "1"; "2" ] do
                        do! client.Kv.PutAsync(ClientCalls.put "p/a" value, CancellationToken.None) :> Task
            }

        let outputs = set [ for _ in 1..20 -> shell.Run("diff --from-revision 2 --to-revision 5 --prefix p/").Output ]
        stop.Cancel()
        wait writer
        Expect.equal outputs (set [ "~ p/a\n    - 1\n    + 2\n- p/b\n    - 1\n" ]) "every run gives the same answer")

let private spared =
    oneSite "export --prune keeps the file of a leased key, and writes nothing if an ignored file is in the way" (fun shell ->
        List.iter shell.Do [ "kv put a 1"; "kv put lock theirs --ttl 1h" ]
        let files = [ ".regattaignore", "build/"; "a", "1"; "build/x", "1"; "lock", "mine" ]
        shell.Write [ for name, text in files -> $"out/{name}", text ]
        List.iter shell.Do [ "export --dir ~/out --prune -y"; "kv put a 2"; "kv put build 1" ]
        shell.ExpectFailure(ExitCode.Usage, "export --dir ~/out --prune -y", "matches an ignore rule, but the export needs")
        Expect.equal (shell.Files "out") files "the files")

let private leased =
    oneSite "export leaves out leased keys with a warning, and import refuses to start past the end of the file" (fun shell ->
        List.iter shell.Do [ "kv put a 1"; "kv put lock theirs --ttl 1h" ]
        shell.Write [ "keys.jsonl", "" ]
        Expect.stringContains (shell.Run "export ~/keys.jsonl").Errors "ignoring 1 key with a lease" "the warning"
        shell.ExpectFailure(ExitCode.Usage, "import ~/keys.jsonl --from-line 2", "the input ends at line 1"))

let private recreated =
    oneSite "import fails if its table is recreated between two records" (fun shell ->
        shell.Do "table create t"
        let pipe = Pipelines.Pipe()
        let send key = pipe.Writer.AsStream().Write(ReadOnlySpan(Bytes.ofText $"{{\"key\":\"{key}\",\"value\":\"1\"}}\n"))
        use errors = new StringWriter()
        let context = Run.contextWith (pipe.Reader.AsStream()) shell.Setup Stream.Null errors
        let import = Regatta.Cli.CommandLine.RunAsync("import - -t t --concurrency 1".Split ' ', context, CancellationToken.None)
        // The import does not wait for a full batch. Once b is in the table, it has received the reply for a.
        send "a"
        shell.Do "kv get a -t t --min-revision 1"
        send "b"
        shell.Do "kv get b -t t --min-revision 2"
        List.iter shell.Do [ "table delete t --yes"; "table create t" ]
        send "c"
        pipe.Writer.Complete()
        Expect.equal (wait import) ExitCode.Failed "the exit code"
        Expect.stringContains (string errors) "already imported may be lost" "the error"
        Expect.equal (shell.Output(ExitCode.Ok, "export -t t")) "" "the new table")

let all = testList "regatta diff and export" [ paths; roundTrip; exportAgain; spared; leased; recreated; text; revisions ]
