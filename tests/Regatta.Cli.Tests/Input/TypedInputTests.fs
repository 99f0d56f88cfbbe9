/// Arguments, variables and files as people type and save them: each is read as meant, or refused with its cause.
module TypedInputTests

open System.IO
open System.Net.Http
open System.Runtime.InteropServices
open System.Text
open Expecto
open Regatta.Cli.Running
open Workspace
open Regatta.Testing

let private runWith (shell: Shell) variables (words: string list) =
    wait (Run.withSetup { shell.Setup with Environment = shell.Setup.Environment @ variables } words)

let private expectUsage (reason: string) (result: Run.Result) =
    Expect.stringContains result.Errors reason "the reason"
    Expect.equal result.Code ExitCode.Usage reason

let private save (shell: Shell) (encoding: Encoding) (path: string) (text: string) =
    shell.Write [ path, "" ]
    File.WriteAllBytes(shell.Path path, Array.append (encoding.GetPreamble()) (encoding.GetBytes text))

let private arguments =
    oneSite "arguments and variables are taken as typed, or refused" (fun shell ->
        List.iter shell.Do [ "kv put /h 1"; "kv put k /?" ]
        shell.ExpectFailure(ExitCode.Usage, "kv txn", "the transaction is empty")
        shell.ExpectFailure(ExitCode.Usage, "kv put k a\uFFFD --escaped", "VALUE is not UTF-8")
        shell.ExpectFailure(ExitCode.Usage, "lock y -- printf \uFFFD", "COMMAND is not UTF-8")
        shell.ExpectFailure(ExitCode.Usage, "backup create s3:/bucket", "must be a directory or s3://BUCKET/PREFIX")
        runWith shell [] [ "export"; "--dir=~/copy" ] |> expectUsage "--dir begins with ~"
        runWith shell [] [ "backup"; "create"; "${BACKUPS}/eu" ] |> expectUsage "PLACE has a variable that was not expanded"

        runWith shell [ "REGATTA_TABLE", "default\r" ] [ "kv"; "put"; "k"; "2" ]
        |> expectUsage "REGATTA_TABLE ends with a carriage return"

        runWith shell [ "REGATTA_TOKEN", "\"a\"" ] [ "kv"; "put"; "k"; "2" ] |> expectUsage "REGATTA_TOKEN has quotes around it"
        runWith shell [ "REGATTA_DATA_DIR", "'/data'" ] [ "site"; "init" ] |> expectUsage "data-dir has quotes around it"
        let misspelled = runWith shell [ "REGATTA_TABLES", "other" ] [ "kv"; "get"; "k" ]
        Expect.stringContains misspelled.Errors "REGATTA_TABLES has no effect; did you mean REGATTA_TABLE?" "the warning"
        Expect.equal shell.Keys "/h=1 k=/?" "the keys")

let private requests =
    oneSite "a JSON request that is not UTF-8 is refused" (fun shell ->
        let body = new ByteArrayContent(Encoding.Latin1.GetBytes """{"name":"größe"}""")
        body.Headers.Add("Content-Type", "application/json")
        let reply = Web.send HttpMethod.Post $"{shell.Rest}/regatta.v1.Tables/Create" [] body
        Expect.equal (reply.Status, reply.Text.Contains "it is not UTF-8") (400, true) reply.Text)

/// A file's name, its text with a letter beyond ASCII in line 2, and a command that reads it.
let private textFiles =
    [ "keys.yaml", "a: 1\ngröße: 2\n", "apply ~/keys.yaml --dry-run"
      "keys.json", "{\n\"größe\": 2}", "apply ~/keys.json --dry-run"
      "txn", "success:\nget größe\n", "kv txn ~/txn"
      "tree/.regattaignore", "# private\nclés/\n", "apply ~/tree --dry-run"
      "git/.gitignore", "# private\nclés/\n", "apply ~/git --dry-run"
      "node.yaml", "site-name: eu\ndata-dir: données\n", "leader --config ~/node.yaml --print-config"
      "admin.yaml", "tables: [default]\n# größe\n", "apply --admin ~/admin.yaml --dry-run"
      "plan.yaml", "rings: [{ name: a, sites: [default] }, { name: b }]\n# größe\n", "release init default --plan ~/plan.yaml"
      "schema.json", "{\n\"required\": [\"größe\"]}", "release init default --plan ~/guarded.yaml" ]

let private encodings =
    oneSite "each kind of text file may have a byte order mark and CRLF, and is refused in another encoding or if too large" (fun shell ->
        shell.Write [ "tree/a", "1"; "tree/clés/b", "2"; "git/a", "1"; "git/clés/b", "2" ]
        shell.Write [ "guarded.yaml", "rings: [{ name: a, sites: [default] }, { name: b }]\nguards: { schemas: { sizes/: schema.json } }" ]

        for file, text, command in textFiles do
            shell.Write [ file, text ]
            // A ring's sites are pending until they have reported the plan.
            let read () = shell.Output(0, command).Replace(" (pending)", "")
            let expected = read ()

            for encoding in [ Encoding.UTF8; Encoding.Unicode ] do
                save shell encoding file (text.ReplaceLineEndings "\r\n")
                Expect.equal (read ()) expected $"{file} in {encoding.WebName}"

            save shell Encoding.Latin1 file text
            shell.ExpectFailure(ExitCode.Usage, command, $"{Path.GetFileName file}, line 2: this is not UTF-8")
            save shell (UnicodeEncoding(false, false)) file "a: 1"
            shell.ExpectFailure(ExitCode.Usage, command, "has NUL characters")
            using (File.OpenWrite(shell.Path file)) (fun stream -> stream.SetLength(513L <<< 20))
            Expect.stringContains (shell.Run command).Errors "has more than" $"a huge {file}"
            File.Delete(shell.Path file))

let private ignoring =
    oneSite "apply leaves out what .gitignore lists, and .regattaignore has the last word" (fun shell ->
        shell.Write
            [ "in/.gitignore", "*.key\ndist/\n!.env\n!notes\nIcon[\r]\n\\.cache\n"
              "in/.regattaignore", "!dist/\nnotes\n.gitignore\n" ]

        shell.Write [ "in/a", "1"; "in/tls.key", "2"; "in/dist/b", "3"; "in/.env", "4"; "in/notes", "5"; "in/.cache", "8" ]
        shell.Write [ "in/sub/.gitignore", "!public.key\nc\n"; "in/sub/public.key", "6"; "in/sub/c", "7" ]
        shell.Do "apply ~/in -y"
        Expect.equal shell.Keys "a=1 dist/b=3 sub/public.key=6" "the keys"
        shell.Do "export --dir ~/in --prune -y"
        Expect.isTrue (File.Exists(shell.Path "in/tls.key")) "export --prune keeps an ignored file"

        for pattern, reason in
            [ " notes", "white space"
              "notes # mine", "a comment"
              "\"notes\"", "quotes"
              "./notes", "dot folder"
              @"sub\c", "backslash" ] do
            shell.Write [ "in/.regattaignore", $"\n{pattern}" ]
            shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y", ".regattaignore, line 2: the pattern")
            shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y", reason)

        File.Move(shell.Path "in/.regattaignore", shell.Path "in/.regattaignore.txt")
        shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y", "rename it to .regattaignore"))

let private volume =
    oneSite "apply reads a mounted ConfigMap, but no link out of it and no file beside it" (fun shell ->
        let files = "..2027_01_01_00_00_00.1"
        shell.Write [ $"volume/{files}/color", "blue"; $"volume/{files}/db/url", "x"; "secret/a", "1"; "bad/b", "2" ]
        List.iter shell.Link [ "volume/..data", files; "volume/color", "..data/color"; "volume/db", "..data/db" ]
        shell.Do "apply ~/volume -y"
        shell.Write [ "volume/extra", "1" ]
        shell.ExpectFailure(ExitCode.Usage, "apply ~/volume -y", "extra is not one of its files")
        shell.Link("bad/..data", "../secret")
        shell.ExpectFailure(ExitCode.Usage, "apply ~/bad -y", "points outside the directory")
        Expect.equal shell.Keys "color=blue db/url=x" "the keys")

let private expiring =
    oneSite "import leaves out a key with a TTL that kv get has printed" (fun shell ->
        shell.Do "kv put lock 1 --ttl 10m"
        shell.Do "kv put kept 2"
        shell.Write [ "keys.jsonl", shell.Output(0, "kv get --all -o jsonl") ]
        shell.ExpectFailure(ExitCode.Ok, "import ~/keys.jsonl --prefix copy/", "ignoring 1 key with a lease or a TTL")
        Expect.equal shell.Keys "copy/kept=2 kept=2 lock=1" "the keys")

let private importing =
    oneSite "import shows the first records in a dry run, lists the formats, and reads what kv get prints" (fun shell ->
        shell.Write [ "prices.csv", "sku;price\r\ntea;3\r\ncoffee;4,5\\kg\r\n" ]
        let import = "import ~/prices.csv --format csv --key-column sku --value-column price --prefix shop/"
        let plan = "line 2: shop/tea = 3\nline 3: shop/coffee = 4,5\\\\kg\nwrite 2 records to table default\n"
        Expect.equal (shell.Output(0, $"{import} --dry-run --show-values")) plan "the dry run"
        Expect.stringStarts (shell.Output(0, $"{import} --dry-run")) "line 2: shop/tea\n" "the dry run in a log"
        shell.ExpectFailure(ExitCode.Ok, $"{import} --prune --dry-run", "plan: line 2: shop/tea\n")
        shell.ExpectFailure(ExitCode.Failed, $"{import} --dry-run --from-line 3 -t missing", "line 3: table")

        for line, code in [ "", ExitCode.Failed; " --prune", ExitCode.Failed; " --format xml", ExitCode.Usage ] do
            shell.ExpectFailure(code, $"import ~/prices.csv{line}", "--format can be jsonl (from regatta export), csv")

        Expect.equal shell.Keys "" "the keys before the import"
        List.iter shell.Do [ import; "kv put banner Sale --ttl 1h" ]

        for format in [ "json"; "jsonl" ] do
            shell.Write [ "own", shell.Output(0, $"kv get --all --show-ttl -o {format}") ]
            shell.Do $"table create {format}"
            shell.ExpectFailure(ExitCode.Ok, $"import ~/own --format {format} -t {format}", "ignoring 1 key with a lease or a TTL")
            Expect.equal (shell.Output(0, $"kv get --all -o simple -t {format}")) "shop/coffee\t4,5\\\\kg\nshop/tea\t3\n" format)

let private lateSignal =
    testCase "a signal whose handler runs after the listener's end does no harm" (fun () ->
        let listener = new InterruptListener(false)
        listener.Dispose()
        listener.OnSignal(PosixSignalContext PosixSignal.SIGTERM)
        Expect.isTrue listener.SigtermToken.IsCancellationRequested "the token")

let tests =
    testList "typed input" [ arguments; requests; Tier.medium encodings; ignoring; volume; expiring; importing; lateSignal ]
