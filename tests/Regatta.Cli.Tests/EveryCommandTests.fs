/// Runs every command of the command tree in every output format.
module EveryCommandTests

open System
open System.IO
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading
open Expecto
open Regatta.Cli.Running
open Regatta.Protocol.V1Ext
open Launched

let private formats = [ "table"; "json"; "jsonl"; "simple" ]

/// Where a command is sent.
type private Target =
    | LeaderSite
    | FollowerSite
    /// For what a healthy site cannot do: adopt a fenced table, wait for a node that joins.
    | Fake
    | Nowhere
    /// For commands that work on the data directory {node} of a node, after it has stopped.
    | Stopped

/// Every command with its arguments, in an order in which all succeed. {dir} is a directory; {format} and {lease} differ by format.
let private steps =
    [ "leader", Nowhere, "--print-config --data-dir {dir}/unused"
      "follower", Nowhere, "--print-config --data-dir {dir}/unused --replication.leader-address http://127.0.0.1:1"
      "site init", Nowhere, "--data-dir {dir}/new --admin root --with-token"
      "completion", Nowhere, "bash"
      "certs create", Nowhere, "--dir {dir}/certs --clients one"
      "context set", Nowhere, "saved --table default"
      "context set", Nowhere, "saved"
      "context list", Nowhere, ""
      "context delete", Nowhere, "saved"
      // sign-in.mjs signs in, with a real provider.
      "login", Nowhere, "--logout"
      "table create", LeaderSite, "table-{format}"
      "table list", LeaderSite, ""
      "limit set", LeaderSite, "table-size default 1GiB"
      "limit list", LeaderSite, ""
      "limit set", LeaderSite, "write-rate user-{format} 100/s"
      "limit list", LeaderSite, "write-rate"
      "kv put", LeaderSite, "key {format} --prev-kv"
      "kv get", LeaderSite, "key"
      "kv get", LeaderSite, "--all"
      "kv watch", LeaderSite, "key --from-revision 1"
      "kv history", LeaderSite, "key"
      "kv list", LeaderSite, ""
      "kv put", LeaderSite, "key --edit"
      "table revert", LeaderSite, "default key"
      "export", LeaderSite, "{dir}/dump"
      "import", LeaderSite, "{dir}/dump"
      "kv txn", LeaderSite, "{dir}/txn"
      "kv del", LeaderSite, "key --prev-kv"
      "table revert", LeaderSite, "default --to 1 --dry-run --show-values"
      "table revert", LeaderSite, "default --to 1 --yes"
      "table log", LeaderSite, "default"
      "table purge", LeaderSite, "table-{format} --through 0 --dry-run"
      "export", LeaderSite, "--dir {dir}/exported"
      "apply", LeaderSite, "{dir}/exported --table table-{format} --yes"
      "diff", LeaderSite, "{dir}/exported --prefix elsewhere/"
      "sync", LeaderSite, "{dir}/synced --once"
      "release init", LeaderSite, "table-{format} --plan {dir}/plan.yaml"
      "kv put", LeaderSite, "new 1 --table table-{format}@draft"
      "release start", LeaderSite, "table-{format} --dry-run"
      "release start", LeaderSite, "table-{format} --yes"
      "release abort", LeaderSite, "table-{format}"
      "release start", LeaderSite, "table-{format} --insist --yes"
      "release status", LeaderSite, "table-{format}"
      "release pause", LeaderSite, "table-{format}"
      "release resume", LeaderSite, "table-{format}"
      "release approve", LeaderSite, "table-{format}"
      "release promote", LeaderSite, "table-{format}"
      "release promote", LeaderSite, "table-{format} --from world"
      "release rollback", LeaderSite, "table-{format} --now --yes"
      "release status", LeaderSite, "table-{format} --watch"
      "release hotfix", LeaderSite, "table-{format} kill/all on"
      "release hotfix", LeaderSite, "table-{format} kill/all --lift"
      "release log", LeaderSite, "table-{format}"
      "release remove", LeaderSite, "table-{format} --discard-draft --yes"
      "table hash", LeaderSite, "default"
      "table adopt", Fake, "default --yes"
      "lease grant", LeaderSite, "1h"
      "lease renew", LeaderSite, "{lease}"
      "lease list", LeaderSite, "{lease}"
      "lease list", LeaderSite, ""
      "lease revoke", LeaderSite, "{lease}"
      "lock", LeaderSite, "door"
      // The etcd port of the table `default` stands in for an etcd; Regatta.EndToEnd.Tests imports a real one.
      "migrate start", LeaderSite, "import-{format} --from {etcd} --history 0 --once"
      "migrate finish", LeaderSite, "import-{format} --from {etcd}"
      "migrate finish", LeaderSite, "import-{format} --from {etcd} --dry-run"
      "top", LeaderSite, "--once"
      "table list", LeaderSite, "--raft"
      "table move-leader", LeaderSite, "default --to 1"
      "node config", LeaderSite, ""
      "node list", LeaderSite, ""
      "node add", Fake, "2=host-2:8445"
      "node remove", Fake, "2 --yes"
      "node add", Fake, "1=host-1:8445 --replace 1"
      "backup create", LeaderSite, "{dir}/backups --tables default"
      "backup list", LeaderSite, "{dir}/backups"
      "backup verify", LeaderSite, "{dir}/backups"
      "backup restore", LeaderSite, "{dir}/backups --tables default --as table-{format} --replace --yes"
      "backup prune", LeaderSite, "{dir}/backups --keep 1"
      "table delete", LeaderSite, "table-{format} --dry-run"
      "table delete", LeaderSite, "table-{format} --yes"
      "access grant", LeaderSite, "* * admin"
      "access grant", LeaderSite, "user-{format} default read"
      "access list", LeaderSite, ""
      "site invite", LeaderSite, "invited-{format}"
      "access token create", LeaderSite, "user-{format}"
      "access token create", LeaderSite, "user-{format} --ttl 90d"
      "access revoke", LeaderSite, "--certificate {dir}/certs/one.crt *"
      "access list", LeaderSite, "--credentials"
      "access token delete", LeaderSite, "user-{format}"
      "access revoke", LeaderSite, "user-{format} default"
      "status", LeaderSite, "--wait 50s"
      "site list", FollowerSite, ""
      "table list", FollowerSite, ""
      "limit set", LeaderSite, "site-tables gone-{format} default --yes"
      "limit list", LeaderSite, "site-tables"
      "site witnesses", LeaderSite, "--off --dry-run"
      "site forget", LeaderSite, "gone-{format} --force --yes"
      "limit set", LeaderSite, "site-tables gone-{format} unlimited --yes"
      "site surplus", FollowerSite, ""
      "site promote", FollowerSite, ""
      "dev", Nowhere, "--nodes 1 --base-port 0 --data-dir {dir}/other --log-level ERROR"
      "dev set", Nowhere, "site-1 1ms --data-dir {dir}/data"
      "dev set", Nowhere, "site-1 cut --data-dir {dir}/data"
      "dev set", Nowhere, "site-1 down --data-dir {dir}/data"
      "dev set", Nowhere, "site-1 up --data-dir {dir}/data"
      "backup create", Stopped, "{dir}/from-disk --data-dir {node}"
      "site recover", Stopped, "--data-dir {node} --dry-run"
      "site recover", Stopped, "--data-dir {node} --yes" ]

/// They run until Ctrl-C.
let private endlessCommands = [ "kv watch"; "lock"; "dev" ]

/// They may have nothing to print.
let private mayBeSilent = [ "export"; "login"; "top"; "site surplus"; "context set"; "context delete" ]

/// The commands that do something, each with whether it has the option --output.
let rec private runnableCommands (path: string list) inheritsOutput (command: System.CommandLine.Command) =
    let output = command.Options |> Seq.tryFind (fun option -> option.Name = "--output")

    [ if not path.IsEmpty && not (isNull command.Action) then String.concat " " path, inheritsOutput || output.IsSome

      for sub in command.Subcommands do
          yield! runnableCommands (path @ [ sub.Name ]) (inheritsOutput || output |> Option.exists _.Recursive) sub ]

/// Standard output that presses Ctrl-C when something was written.
type private InterruptingOutput(interrupt: CancellationTokenSource) =
    inherit MemoryStream()

    override this.WriteAsync(buffer: ReadOnlyMemory<byte>, _: CancellationToken) =
        base.Write buffer.Span
        if this.Length > 0L then interrupt.Cancel()
        Tasks.ValueTask.CompletedTask

let private run environment (command: string) (arguments: string) =
    task {
        use interrupt = new CancellationTokenSource(timeout)

        use output =
            if List.contains command endlessCommands then new InterruptingOutput(interrupt) :> MemoryStream else new MemoryStream()

        use errors = new StringWriter()
        let context = Run.context { Run.defaultSetup with Environment = environment } output errors
        let words = $"{command} {arguments}".Split(' ', StringSplitOptions.RemoveEmptyEntries)
        let! code = Regatta.Cli.CommandLine.RunAsync(words, context, interrupt.Token)
        return { Run.Code = code; Run.Bytes = output.ToArray(); Run.Errors = errors.ToString() }
    }

let private isJson (text: string) =
    try
        JsonDocument.Parse(text).Dispose()
        true
    with :? JsonException ->
        false

/// What is wrong with the result of a command.
let private findProblem command format (result: Run.Result) =
    let lines = result.Output.Split('\n', StringSplitOptions.RemoveEmptyEntries)

    let codes =
        if command = "kv watch" && (format = "table" || format = "json") then [ ExitCode.Usage ]
        elif command = "diff" then [ ExitCode.Failed ]
        elif command = "sync" && OperatingSystem.IsWindows() then [ ExitCode.Usage ]
        else [ ExitCode.Ok ]

    if not (List.contains result.Code codes) || result.Errors.Contains "this is a bug" then
        Some $"exit code {result.Code}: {result.Errors}"
    elif lines.Length = 0 then
        if result.Code = ExitCode.Usage || List.contains command mayBeSilent then None else Some $"no output: {result.Errors}"
    elif (format = "json" && not (isJson result.Output)) || (format = "jsonl" && not (Array.forall isJson lines)) then
        Some $"this is not JSON: {result.Output}"
    elif format = "table" && not (Regex.IsMatch(result.Output, "^[A-Z ]+$", RegexOptions.Multiline)) then
        Some $"no headings: {result.Output}"
    else
        None

let private everyCommand (directory: string) =
    task {
        let tree = Regatta.Cli.CommandLine.CreateRootCommand(Run.context Run.defaultSetup Stream.Null TextWriter.Null, true)
        let commands = Map(runnableCommands [] false tree)
        let coveredCommands = set [ for command, _, _ in steps -> command ]
        Expect.isEmpty (set commands.Keys - coveredCommands) "commands that this test does not know: add a step for each"

        let data = Path.Combine(directory, "data")

        let! dev =
            launch [] [ "dev"; "--nodes"; "1"; "--sites"; "2"; "--base-port"; "0"; "--data-dir"; data; "--log-level"; "ERROR" ]

        let nodes = endpoints dev
        use! fake = FakeSite.start ()
        fake.State.Nodes <- [ [ SiteNode(NodeId = 1UL, Address = "host-1:8445", State = SiteNode.Types.State.Member) ] ]
        File.WriteAllText(Path.Combine(directory, "txn"), "compares:\nexists(\"key\")\nsuccess:\nget key\nput other 1\n")

        let plan =
            "rings: [{ name: canary, sites: [site-1], bake: 1h }, { name: world, bake: 1h, approve: true }]\nhotfix-keys: [kill/]"

        File.WriteAllText(Path.Combine(directory, "plan.yaml"), plan)
        let endpoints = Map [ LeaderSite, nodes[0]; FollowerSite, nodes[1]; Fake, fake.Endpoint; Nowhere, "127.0.0.1:1" ]
        let stopped = lazy (dev.Stop())
        let node = Path.Combine(data, "site-0", "node-1")
        let etcd = etcdEndpoint dev
        let leases = Collections.Generic.Dictionary<string, string>()
        let problems = ResizeArray()
        let printed = ResizeArray()

        for command, target, arguments in steps do
            if target = Stopped then do! stopped.Value :> Tasks.Task

            for format in (if commands[command] then formats else [ "" ]) do
                if arguments = "{lease}" && not (leases.ContainsKey format) then
                    let! granted = outputOf (Run.at dev.Site [ "lease"; "grant"; "1h" ])
                    leases[format] <- Regex.Match(granted, @"^lease (\w+)").Groups[1].Value

                let filled =
                    if arguments = "{lease}" then leases[format] else arguments.Replace("{dir}", directory).Replace("{format}", format)

                let filled = filled.Replace("{node}", node).Replace("{etcd}", etcd)

                let environment =
                    [ "REGATTA_ENDPOINTS", endpoints[if target = Stopped then Nowhere else target]
                      "XDG_CONFIG_HOME", directory
                      "EDITOR", "echo more >>" ]

                let! result = run environment command (if format = "" then filled else $"{filled} -o {format}")
                findProblem command format result |> Option.iter (fun text -> problems.Add $"{command} {filled} -o {format}: {text}")
                if format.StartsWith "json" then printed.Add($"{command} -o {format}", result.Output)

        Expect.isEmpty problems (String.concat "\n" problems)
        BaselineTests.checkJson printed
    }

let all =
    taskCase "every command succeeds and prints well-formed output in every format, and the JSON of the baseline" (fun () ->
        withTempDirectory everyCommand)
