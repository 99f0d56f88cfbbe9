/// How a directory becomes keys: names, ignore files and links.
module FileTreeTests

open System
open System.IO
open System.Threading
open Expecto
open Regatta.Cli.Files
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Nodes
open Workspace

let private inScratch name (body: Shell -> unit) =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        body (Shell(scratch.Path, "")))

let private read (root: string) =
    List.sort
        [ for file in KeyFileTree.Read(root, CancellationToken.None).ContentsByKey -> file.Key.ToStringUtf8(), file.Value.ToStringUtf8() ]

let private expectRefusal (root: string) (reason: string) =
    Expect.throwsC (fun () -> read root |> ignore) (fun e -> Expect.stringContains (e :?> CommandException).Message reason root)

let private names =
    oneSite "a name is the same in the directory, in the table and after sync, or it is refused" (fun shell ->
        Needs.unix "names with a colon or a backslash"

        let names =
            @".htpasswd .well-known/a .gitattributes a%20b.txt feature%2Ffoo.conf mnt-my\x2ddisk.mount 100%cache.txt %41 %2Eenv a:b"

        let files = List.sort [ for name in names.Split ' ' -> name, name ]
        shell.Write [ for name, text in files -> $"in/{name}", text ]
        Expect.equal (read (shell.Path "in")) files "the keys"
        List.iter shell.Do [ "apply ~/in -y"; "sync ~/synced --once"; "export --dir ~/exported" ]
        Expect.equal (shell.Files "synced", shell.Files "exported") (files, files) "the files"

        for index, name in List.indexed [ "..data"; "a\nb"; "x%more/y"; "%value" ] do
            shell.Write [ $"{index}/{name}", "1" ]
            expectRefusal (shell.Path $"{index}") "would name the file")

let private windows =
    testCase "paths that Windows takes for another directory, a stream or a device are recognised" (fun () ->
        for path in @"..\up|a\b|C:x|a:stream|NUL|d/con.txt|aux .c/x|COM1|lpt²|CONOUT$|.git./config|.git /x|GIT~1/config|a?".Split '|' do
            Expect.isFalse (KeyFilePathMapper.IsSafeOnWindows path) path

        for path in [ "console.json"; "a/.htpasswd"; "a b/null"; "COM10"; "%2Egit/config" ] do
            Expect.isTrue (KeyFilePathMapper.IsSafeOnWindows path) path)

let private likeGit =
    inScratch "an ignore file selects the same files as in git" (fun shell ->
        let files =
            "a.c B.C ab cab de d/xa.c b.log #x c++ .hid (1) d/a.c d/ab/x d/e/a.c d/e/keep.log e/d/a.c e/x doc/x n/a.c n/b.log n/x n/m/x"

        shell.Write [ for file in files.Split ' ' -> file, "" ]
        let git (line: string) = Machine.runOrFail "git" (shell.Words $"-C ~ {line}")
        git "init -q" |> ignore

        let cases =
            "*.c|/*.c|/a.c|ab/|ab|d|/d|d/a.c|d/*|d/**|**/e|d/**/a.c|*/a.c|?.c|[a-b].*|[!a]*|**.log|a**|#x|\\#x|c++|(1)|.*|a.c  |ab\r\nx"
            + "|*.log\n!keep.log|d/\n!d/a.c|*\n!*/\n!*.c|/*\n!/d\n/d/*\n!/d/e|*.c\n!d|!a.c\n*.c|**|d/**/|[[:upper:]]*"

        for rules in cases.Split '|' do
            shell.Write [ ".regattaignore", rules; "n/.regattaignore", "!b.log\n/x" ]
            let gitFiles = git "-c core.ignoreCase=false ls-files -o --exclude-per-directory=.regattaignore -x .regattaignore"
            let expected = gitFiles.Split('\n', StringSplitOptions.RemoveEmptyEntries) |> List.ofArray |> List.sort
            Expect.equal (List.map fst (read (shell.Path ""))) expected rules

        for rule in [ "[a"; "a["; "\\!a" ] do
            shell.Write [ ".regattaignore", $"ok\n{rule}" ]
            expectRefusal (shell.Path "") "line 2: cannot use the pattern")

let private defaults =
    inScratch ".env is skipped unless a rule includes it, and .git always" (fun shell ->
        shell.Write [ for file in [ "a"; ".env"; "d/.env.local"; ".git/config"; "d/.git" ] -> file, "" ]
        Expect.equal (read (shell.Path "")) [ "a", "" ] "without rules"
        shell.Write [ ".regattaignore", "!.env\n!.git" ]
        Expect.equal (read (shell.Path "")) [ ".env", ""; "a", "" ] "with rules")

let private ignoredKeys =
    oneSite "an ignored key is not pruned, exported or released" (fun shell ->
        List.iter shell.Do [ "kv put .env theirs"; "kv put .regattaignore !*"; "kv put logs/a 1"; "kv put old 1" ]
        let files = [ ".env", "mine"; ".regattaignore", "logs/"; "a", "1"; "logs/b", "1" ]
        shell.Write [ for name, text in files -> $"in/{name}", text ]

        for command in [ "apply ~/in --prune -y"; "diff ~/in --prune"; "export --dir ~/in --prune -y" ] do
            shell.ExpectFailure(ExitCode.Ok, command, "match the ignore rules: .env, .regattaignore, logs/a")

        Expect.equal (shell.Keys, shell.Files "in") (".env=theirs .regattaignore=!* a=1 logs/a=1", files) "both sides"
        shell.Write [ "plan.yaml", "rings: [{name: canary, sites: [default], bake: 1h}, {name: world, bake: 1h}]" ]
        List.iter shell.Do [ "release init default --plan ~/plan.yaml"; "kv put logs/a 2 -t default@draft" ]
        shell.ExpectFailure(ExitCode.Failed, "apply ~/in --prune --release -y", "other unreleased changes: logs/a"))

let private links =
    inScratch "a link is read as a copy, unless it leaves the tree, reaches an ignored file or loops" (fun shell ->
        let link (name: string) (target: string) = shell.Link(name, target)
        shell.Write [ "in/d/a", "1"; "in/d/private", ""; "in/.env", ""; "in/.git/config", ""; "in2/a", ""; "d/a", "outside" ]
        shell.Write [ "in/.regattaignore", "/d/private\n/exit" ]
        link "root" "in"
        link "in/exit" "../in2"
        link "in/absolute" (shell.Path "root/d/a")
        link "in/folder" "d"
        link "in/chain" "./folder/../absolute"
        Expect.equal (read (shell.Path "root")) [ "absolute", "1"; "chain", "1"; "d/a", "1"; "folder/a", "1" ] "the keys"

        for target, reason in
            [ "../in2/a", "points outside the directory"
              "..", "points outside the directory"
              "exit/a", "points outside the directory"
              "exit/../d/a", "points outside the directory"
              ".git/config", "which is ignored"
              ".git", "which is ignored"
              ".env", "which is ignored"
              "folder/private", "which is ignored"
              "missing", "broken symbolic link"
              "bad", "broken symbolic link"
              ".", "leads back to a directory" ] do
            link "in/bad" target
            expectRefusal (shell.Path "root") reason
            File.Delete(shell.Path "in/bad"))

let all = testList "file trees" [ names; windows; likeGit; defaults; ignoredKeys; links ]
