/// Tests that the commands in the documents work and print the documented output.
module Regatta.EndToEnd.Tests.DocumentTests

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

/// Stops a hanging command; generous for a machine that runs other tests, too.
let private timeout = TimeSpan.FromMinutes 10.0

let read (path: string) = File.ReadAllText(Path.Combine(Build.repository, path))

/// The page with everything blank but its shell commands, so that line numbers stay the same.
let shellLines (page: string) =
    let mutable inShell = false

    [ for line in page.Split '\n' do
          if line.StartsWith("```", StringComparison.Ordinal) then
              inShell <- line = "```sh"
              ""
          else if inShell then
              line
          else
              "" ]

let private quote (text: string) = "'" + text.Replace("'", @"'\''") + "'"

/// `command   # output` becomes a comparison. `command   # exit code N` expects that code, and `# fails` expects 4 (unreachable).
/// The command was built with the tests, and not necessarily in Release.
let private toScript (number: int) (line: string) =
    let regexMatch = Regex.Match(line, @"^(.*\S) {2,}# (.+)$")
    let built = Path.GetRelativePath(Build.repository, nonNull (Path.GetDirectoryName Build.regatta))
    let exit = Regex.Match(regexMatch.Groups[2].Value, @"^exit code (\d+)$")
    let exitsWith (code: string) = $"code=0; {regexMatch.Groups[1].Value} || code=$?; [ $code = {code} ]"

    if line.StartsWith("dotnet build ", StringComparison.Ordinal) || line = "dotnet test" then ""
    elif regexMatch.Groups[2].Value = "fails" then exitsWith "4"
    elif exit.Success then exitsWith exit.Groups[1].Value
    elif regexMatch.Success then $"shows {number} {quote regexMatch.Groups[2].Value} {quote regexMatch.Groups[1].Value}"
    else line.Replace("src/Regatta.Cli/bin/Release/net11.0", built)

/// Fits on the first line of a page, which is its title.
let private preamble (endpoint: string) =
    String.concat
        "; "
        [ "set -em"
          $"cd '{Build.repository}'"
          $"export PATH='{Path.GetDirectoryName Build.regatta}':\"$PATH\""
          "export no_proxy='*' REGATTA_TIMEOUT=60s"
          if endpoint <> "" then $"export REGATTA_ENDPOINTS='{endpoint}'"
          "trap 'echo \"line $LINENO failed\" >&2' ERR"
          // Each job is a process group: `dotnet run` has children.
          "trap 'for job in $(jobs -p); do kill -KILL -- -$job 2> /dev/null || true; done' EXIT"
          // A read may be answered by a node that lags: it is repeated.
          "shows() { for _ in {1..200}; do got=$(eval \"$3\") || true; [ \"$got\" != \"$2\" ] || return 0; [[ $3 = *' kv get '* || $3 = 'curl -s http'* ]] || break; sleep 0.1; done"
          "echo \"line $1 printed: $got\" >&2; exit 1; }" ]

/// Runs all commands of a page in one shell; `adapt` replaces ports and paths.
let run (path: string) (lines: string list) (endpoint: string) (scratch: TempDirectory) (adapt: string -> string) =
    let script = lines |> List.mapi (fun index line -> toScript (index + 1) line |> adapt)
    let file = scratch.PathOf "commands.sh"
    File.WriteAllLines(file, preamble endpoint :: List.tail script)
    let result = Machine.run timeout "bash" [ file ]

    if result.ExitCode <> 0 then
        let logs =
            [ for log in
                  DirectoryInfo(scratch.Path).GetFiles("*.log", EnumerationOptions(RecurseSubdirectories = true, MaxRecursionDepth = 1)) ->
                  $"--- {log.Name}\n{File.ReadAllText log.FullName}" ]

        failtest (String.concat "\n" ($"{path}: {result.Error}\n{result.Out}" :: logs))

let private replacePorts (ports: Map<string, int>) (text: string) =
    // The port of etcd's clients, which `regatta dev` only opens there with its default ports.
    Regex.Replace(text.Replace("127.0.0.1:2379", "127.0.0.1:8447"), @"\b8[4-6]\d[3-7]\b", (fun port -> string ports[port.Value]))

/// Runs a page on free ports, between the commands `before` and `after`. It may use the nodes of docs/examples/three-nodes.
/// `fillIn` makes the changes that the page asks of its reader.
let private pageTestWith (fillIn: string -> string) (before: string list) (after: string list Lazy) name page =
    taskCase name (fun () ->
        task {
            Machine.needsCommand page "curl"

            for command in [ "promtool"; "amtool" ] do
                if (read page).Contains command then Machine.needsCommand page command

            use scratch = new TempDirectory()
            let nodes = [ for first in [ "844"; "845"; "846"; "847"; "854" ] -> first, Ports.Take() ]

            try
                let ports =
                    Map
                        [ for first, taken in nodes do
                              for offset in 0..4 -> $"{first}{offset + 3}", taken.Base + offset ]

                let examples = "docs/examples/three-nodes"

                let adapt (text: string) =
                    (replacePorts ports text)
                        .Replace("/tmp/", scratch.Path + "/")
                        .Replace(examples, scratch.Path)
                        .Replace("/usr/share/regatta", Path.Combine(Build.repository, "docs"))

                for file in DirectoryInfo(Path.Combine(Build.repository, examples)).GetFiles() do
                    File.WriteAllText(scratch.PathOf file.Name, adapt (File.ReadAllText file.FullName))

                // The line after the title is blank, so line numbers stay the same.
                let lines = shellLines (fillIn (read page)) |> List.updateAt 1 (String.concat "; " before)
                run page (lines @ after.Value) (adapt "127.0.0.1:8443") scratch adapt
            finally
                for _, taken in nodes do
                    (taken :> IDisposable).Dispose()
        })

let private pageTestBetween before after name page = pageTestWith id before after name page

let private withExampleNodes = pageTestBetween [] (lazy [])

/// The first of the two setups in "Rehearse a procedure" of docs/how-to/operations.md.
let private atEmptySite =
    pageTestBetween
        [ "mkdir /tmp/empty"
          "cd /tmp/empty"
          "{ regatta dev --nodes 1 --data-dir data --base-port 8443 > dev.log 2>&1 & }"
          "until curl -fs http://127.0.0.1:8446/readyz; do sleep 0.2; done" ]
        (lazy [])

let private atRehearsalSite = pageTestBetween [ "source docs/examples/three-nodes/rehearsal.sh" ] (lazy [ "finish" ])

let private quickstart =
    withExampleNodes
        "the commands of docs/tutorials/quickstart.md start, break and repair a site of three nodes, and add a follower site"
        "docs/tutorials/quickstart.md"

/// As in the checklist's section "Practise on one machine", but with its files in the scratch directory and on free ports.
let private onOneMachine (page: string) =
    let onLoopback = Regex.Replace(page, @"\b10(\.\d\.0\.\d)\b", "127$1")

    onLoopback
        .Replace("s3://regatta-backups", "/tmp/backups")
        .Replace("https://pager.example.com", "http://127.0.0.1:8475")
        .Replace("localhost:9090", "127.0.0.1:8476")
        .Replace("localhost:9093", "127.0.0.1:8477")
        .Replace("~/", "/tmp/")

let private afterChecklist () =
    [ "until grep 'firing RegattaTest' $machines/pages; do sleep 1; done"
      // security.md reads a node's audit log.
      "ln -s $machines/127.1.0.1/var/lib/regatta/eu.audit ."
      yield! shellLines (read "docs/how-to/add-site.md")
      yield! shellLines (read "docs/how-to/security.md") ]

let private checklist =
    pageTestWith
        onOneMachine
        [ "unset REGATTA_ENDPOINTS"
          "export XDG_CONFIG_HOME=/tmp/config TMPDIR=/tmp/"
          "source docs/examples/one-machine.sh 8476 8477 8475" ]
        (lazy (afterChecklist ()))
        "the commands of docs/how-to/checklist.md set up three secure sites and fail over, and add-site.md and security.md continue"
        "docs/how-to/checklist.md"

let private leakedKey =
    withExampleNodes
        "the commands of docs/how-to/emergencies/leaked-key.md shut out a token, a client, a site and a CA"
        "docs/how-to/emergencies/leaked-key.md"

let private backups =
    atRehearsalSite "the commands of docs/how-to/backup.md back up a site of three nodes, and restore a table" "docs/how-to/backup.md"

let private restore =
    withExampleNodes
        "the commands of docs/how-to/emergencies/restore.md build a site with its rules and joined sites from an encrypted backup"
        "docs/how-to/emergencies/restore.md"

let private operations =
    atRehearsalSite "the commands of docs/how-to/operations.md replace nodes, and let a follower site lead" "docs/how-to/operations.md"

let private nodeEmergencies =
    [ for name, result in
          [ "node-lost", "replace a lost disk"
            "majority-lost", "recover a site from one disk, and add a node"
            "damaged-table", "fetch a damaged table again, or restore it"
            "new-addresses", "start a site at other addresses" ] do
          let page = $"docs/how-to/emergencies/{name}.md"
          atRehearsalSite $"the commands of {page} {result}" page ]

let private purge =
    atEmptySite "the commands of docs/how-to/emergencies/purge.md remove a secret from the disks" "docs/how-to/emergencies/purge.md"

let private undo = atEmptySite "the commands of docs/how-to/undo.md find a mistake and take it back" "docs/how-to/undo.md"

let private tenants =
    atEmptySite "the commands of docs/how-to/tenants.md revert, move and limit a tenant" "docs/how-to/tenants.md"

let private administration =
    atEmptySite "the commands of docs/how-to/administration.md apply and prune a file" "docs/how-to/administration.md"

let private files =
    atEmptySite "the commands of docs/how-to/files.md apply, compare, export and sync a directory" "docs/how-to/files.md"

let private formats = atEmptySite "the commands of docs/how-to/import.md load CSV, JSON and dumps" "docs/how-to/import.md"

let private leaderSiteLost =
    atRehearsalSite
        "the commands of docs/how-to/emergencies/leader-site-lost.md promote a follower site by force, and let the old site follow"
        "docs/how-to/emergencies/leader-site-lost.md"

let private etcd = atEmptySite "the commands of docs/how-to/etcd.md use etcdctl at two sites" "docs/how-to/etcd.md"

let private http =
    atEmptySite "the commands of docs/how-to/http.md read, write and watch keys with curl" "docs/how-to/http.md"

let private import =
    withExampleNodes "the commands of docs/how-to/import-etcd.md move a running etcd into a table" "docs/how-to/import-etcd.md"

let private copies =
    atRehearsalSite "the commands of docs/how-to/backup-by-copy.md copy and restore a site of three nodes" "docs/how-to/backup-by-copy.md"

/// As in the address of a heading on GitHub.
let private anchor (heading: string) = Regex.Replace(heading.ToLowerInvariant(), @"[^\w\- ]", "").Trim().Replace(' ', '-')

/// Whether a file exists, and has the heading if there is one to look for.
let linkTargetExists (file: string) (heading: string) =
    let headings () =
        [ for regexMatch in Regex.Matches(File.ReadAllText file, "^#+ (.*)$", RegexOptions.Multiline) -> anchor regexMatch.Groups[1].Value ]

    Path.Exists file && (heading = "" || List.contains heading (headings ()))

let private brokenLinks (page: string) =
    let full = Path.Combine(Build.repository, page)

    [ for link in Regex.Matches(File.ReadAllText full, @"\]\((?!https?:)([^)#\s]*)#?([^)\s]*)\)") do
          let target = if link.Groups[1].Value = "" then full else Path.GetFullPath(Path.Combine(full, "..", link.Groups[1].Value))
          if not (linkTargetExists target link.Groups[2].Value) then $"{page}: {link.Value}" ]

let private links =
    testCase "all links in the documents lead to a file, and to a heading in it" (fun () ->
        let root = DirectoryInfo Build.repository

        let inside (directory: string) =
            DirectoryInfo(Path.Combine(root.FullName, directory)).GetFiles("*.md", SearchOption.AllDirectories)

        let pages =
            [ for file in Seq.concat [ root.GetFiles "*.md"; inside "docs"; inside "chaos"; inside "tla" ] ->
                  Path.GetRelativePath(root.FullName, file.FullName) ]

        Expect.isNonEmpty pages "pages"
        Expect.equal (List.collect brokenLinks pages) [] "broken links")

/// Starts `regatta dev` as the README does, but on free ports; when it is ready, the ports of its nodes by those that the documents name.
let startDev (scratch: TempDirectory) (command: string) =
    task {
        let arguments = List.ofArray (command.Split ' ') |> List.tail
        let directory = if List.contains "--data-dir" arguments then [] else [ "--data-dir"; scratch.PathOf "dev" ]
        let free = [ "--base-port"; "0" ] @ directory
        let node = NodeProcess.Start { Prefix = []; Regatta = Build.regatta; Arguments = arguments @ free; Rest = 0 }

        while not (Regex.IsMatch(node.Output, "^ready$", RegexOptions.Multiline)) do
            if node.HasExited then node.Fail $"`{command}` ended before it was ready"

            do! Task.Delay(Readers.retryDelay, TimeProvider.System)

        let ports (pattern: string) (lastDigit: int) =
            Regex.Matches(node.Output, pattern, RegexOptions.Multiline)
            |> Seq.map2 (fun first regexMatch -> $"{first}{lastDigit}", int regexMatch.Groups[1].Value) [ 844; 845; 846; 854; 864 ]

        return node, Map(Seq.append (ports @":(\d+) +http://" 3) (ports @":\d+ +http://\S+:(\d+)" 6))
    }

let private dotnetRun = "dotnet run --project src/Regatta.Cli -c Release --"

/// Whether this is the command that a tutorial runs in its first terminal.
let startsDev (line: string) = line.Contains " dev --sites "

/// A page that starts `regatta dev` in one terminal and continues in another. The `followUpPages` are pages that then use the same sites.
let private withDev name (page: string) (followUpPages: string list) =
    taskCase name (fun () ->
        task {
            for command in [ "curl"; "python3" ] do
                Machine.needsCommand page command

            use scratch = new TempDirectory()
            let lines = shellLines (read page)
            let start = lines |> List.findIndex startsDev
            let inScratch (text: string) = text.Replace("/tmp/", scratch.Path + "/")
            let! dev, ports = startDev scratch (inScratch (lines[start].Replace(dotnetRun, "regatta")))
            use _ = dev
            let adapt = replacePorts ports >> inScratch
            // The first site is not on the default port here, and REGATTA_ENDPOINTS would override --context.
            let firstSite = "export REGATTA_DEV_DIR=/tmp/dev REGATTA_CONTEXT=dev-eu"
            run page (List.updateAt start firstSite lines) "" scratch adapt

            for sequel in followUpPages do
                run sequel (shellLines (read sequel)) (adapt "127.0.0.1:8443") scratch adapt
        })

let private readme =
    withDev
        "the commands of README.md and docs/reference/guarantees.md work with `regatta dev`"
        "README.md"
        [ "docs/reference/guarantees.md" ]

let private threeRegions =
    withDev
        "the commands of docs/tutorials/three-regions.md roll out a change, replace the leader site and undo a mistake"
        "docs/tutorials/three-regions.md"
        []

let private stagedRelease =
    withDev
        "the commands of docs/tutorials/staged-release.md release a good change, take a bad one back and refuse its retry"
        "docs/tutorials/staged-release.md"
        []

let private releases =
    withExampleNodes "the commands of docs/how-to/releases.md release, hotfix, roll back and restore a table" "docs/how-to/releases.md"

let private safeToPaste =
    testCase "README.md and the tutorials do not kill by job, remove with a wildcard or loop without a limit" (fun () ->
        let risky = Regex @"\b(kill|wait)\b.*(%|\bjobs\b)|\brm\b.*[*?]|\b(until|while)\b"

        for line in [ "kill -9 %1"; "kill $(jobs -p)"; "rm -r /tmp/regatta-*"; "until curl x; do sleep 1; done" ] do
            Expect.isTrue (risky.IsMatch line) line

        for page in "README.md" :: List.ofArray (Directory.GetFiles(Path.Combine(Build.repository, "docs/tutorials"))) do
            Expect.equal (shellLines (read page) |> List.filter risky.IsMatch) [] page)

let private developer =
    taskCase
        "the commands of docs/tutorials/developer.md run an application at a follower site, and its code is that of the page"
        (fun () ->
            task {
                let page = "docs/tutorials/developer.md"
                let sample = read "docs/examples/prices.cs"

                for regexMatch in Regex.Matches(read page, "^```csharp\n(.*?)^```$", RegexOptions.Multiline ||| RegexOptions.Singleline) do
                    Expect.stringContains sample regexMatch.Groups[1].Value "the page shows the sample"

                Machine.needsCommand page "curl"
                use scratch = new TempDirectory()
                use application = Ports.Take()
                let! dev, ports = startDev scratch "regatta dev --sites 2"
                use _ = dev
                let ports = ports.Add("8475", application.Rest)
                let adapt (text: string) = (replacePorts ports text).Replace("/tmp/", scratch.Path + "/")
                run page (shellLines (read page)) (adapt "127.0.0.1:8443") scratch adapt
            })

let private largeTables =
    let page = "docs/how-to/large-tables.md"

    taskCase $"the commands of {page} load and refresh Debian's GeoIP data, and read it at a follower site" (fun () ->
        task {
            Machine.needsCommand page "apt-get"
            use scratch = new TempDirectory()
            let! dev, _ = startDev scratch "regatta dev --sites eu,us,asia"
            use _ = dev
            let lines = shellLines (read page) |> List.updateAt 1 "export REGATTA_DEV_DIR=/tmp/dev REGATTA_CONTEXT=dev-eu"
            run page lines "" scratch _.Replace("/tmp/", scratch.Path + "/")
        })

let tests =
    testList
        "documents"
        [ links
          Tier.medium http
          Tier.medium files
          Tier.medium formats
          Tier.medium largeTables
          safeToPaste
          Tier.long threeRegions
          Tier.long stagedRelease
          Tier.long releases
          Tier.medium leaderSiteLost
          Tier.medium checklist
          yield!
              List.map Tier.medium [ readme; purge; operations; undo; tenants; administration; etcd; import; backups; restore; leakedKey ]
          yield! List.map Tier.medium nodeEmergencies
          Tier.long quickstart
          Tier.long (Builds.exclusive developer)
          Tier.long copies ]
