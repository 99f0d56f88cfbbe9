module UsageTests

open System
open System.CommandLine
open System.IO
open Expecto
open Regatta.Cli.Input
open Regatta.Cli.Running

let private expectUsage (site: FakeSite.Site) (part: string) (arguments: string list) =
    task {
        let! result = Run.at site arguments
        Expect.equal result.Code ExitCode.Usage $"%A{arguments}: %s{result.Errors}"
        Expect.stringContains result.Errors part $"%A{arguments}"
        Expect.stringStarts result.Errors "regatta: " $"%A{arguments}"
        Expect.equal result.Output "" "nothing on standard output"
        Expect.isEmpty site.State.Calls "nothing is sent"
    }

let private helpCommand =
    taskCase "`regatta help COMMAND` prints the command's help, and never runs it" (fun () ->
        task {
            use! site = FakeSite.start ()

            for words, rest in [ [], []; [ "kv"; "put" ], []; [ "leader" ], []; [ "kv"; "del" ], [ "a"; "--" ] ] do
                let! expected = Regatta.Testing.Sites.Commands.regatta (String.concat " " (words @ [ "--help" ]))
                let! actual = Run.at site ("help" :: words @ rest)
                Expect.equal (actual.Code, actual.Output.Trim()) (ExitCode.Ok, expected.Output.Trim()) $"%A{words}"

            Expect.isEmpty site.State.Calls "nothing is sent"
        })

let private wrong =
    taskCase "A wrong command line is refused with exit code 2 and the reason, and sends nothing" (fun () ->
        task {
            use! site = FakeSite.start ()
            do! expectUsage site "`regatta kv` has no command gte; did you mean get?" [ "kv"; "gte"; "a" ]
            do! expectUsage site "has no command statsu; did you mean status?" [ "statsu"; "--endpoints"; "127.0.0.1:1" ]
            do! expectUsage site "`regatta` has no command kw; did you mean kv?" [ "kw" ]
            do! expectUsage site "`regatta` has no command kw; did you mean kv?" [ "help"; "kw" ]
            do! expectUsage site "`regatta kv` has no command gte; did you mean get?" [ "kv"; "gte"; "--help" ]
            do! expectUsage site "specify exactly one of `KEY`" [ "kv"; "get" ]
            do! expectUsage site "KEY is missing\n  see `regatta kv put --help`" [ "kv"; "put" ]
            do! expectUsage site "is not a duration from 1ms to 1d" [ "site"; "invite"; "shop"; "--ttl"; "48h" ]
            do! expectUsage site "either VALUE or --edit" [ "kv"; "put"; "a" ]
            do! expectUsage site "needs a command: set or list" [ "limit" ]
            do! expectUsage site "LIMIT must be site-tables, table-size or write-rate" [ "limit"; "list"; "x" ]
            do! expectUsage site "not a valid size" [ "limit"; "set"; "table-size"; "t"; "0" ]
            do! expectUsage site "not a valid write rate" [ "limit"; "set"; "write-rate"; "app"; "1/s,2/s" ]
            do! expectUsage site "--consistency must be global, local or site" [ "export"; "--consistency"; "x" ]
            do! expectUsage site "need --dir" [ "export"; "--dry-run" ]
            do! expectUsage site "--table is given more than once" [ "kv"; "get"; "a"; "-t"; "x"; "-t"; "y" ]
            do! expectUsage site "the table is the first argument" [ "table"; "hash"; "-t"; "x" ]
            do! expectUsage site "KEY is empty" [ "table"; "revert"; "t"; ""; "--to"; "1"; "--yes" ]
            do! expectUsage site "cannot be used when reverting a single key" [ "table"; "revert"; "t"; "a"; "--dry-run" ]
            do! expectUsage site "--prefix is empty" [ "kv"; "del"; "--prefix"; ""; "--yes" ]
            do! expectUsage site "`regatta kv get KEY`" [ "get"; "keys" ]
            do! expectUsage site "`regatta table revert TABLE KEY`" [ "undo" ]
            do! expectUsage site "`regatta table revert TABLE KEY`" [ "kv"; "rollback"; "a" ]
            do! expectUsage site "the path needs no flag" [ "apply"; "-f"; "cfg" ]
            do! expectUsage site "use --prefix" [ "kv"; "get"; "-recurse"; "a" ]
            do! expectUsage site "with --context or --endpoints" [ "site"; "promote"; "us" ]
            do! expectUsage site "to undo an apply" [ "table"; "revert"; "default" ]
            do! expectUsage site "got an unexpected argument: c" [ "kv"; "get"; "a"; "b"; "c" ]
            do! expectUsage site "has no option --prefx; did you mean --prefix?" [ "kv"; "del"; "a"; "--prefx" ]
            do! expectUsage site "has no option -x" [ "kv"; "put"; "a"; "-x" ]
            // Reports the unknown option and not the unknown value after it.
            do! expectUsage site "has no option --tabel; did you mean --table?" [ "kv"; "get"; "a"; "--tabel"; "x" ]
            do! expectUsage site "has no option --consis; did you mean --consistency?" [ "kv"; "get"; "a"; "--consis" ]
            // Nothing is near, not even what the commands above have.
            do! expectUsage site "has no option --size\n  `regatta dev --help` lists its options\n" [ "dev"; "--size"; "3" ]
            do! expectUsage site "has no option --version\n  `regatta kv get --help` lists its options" [ "kv"; "get"; "a"; "--version" ]
            do! expectUsage site "--table is an option of `regatta kv get` and must come after it" [ "--table"; "x"; "kv"; "get"; "a" ]
            do! expectUsage site "--log-level is an option of `regatta leader` and must come after it" [ "--log-level"; "INFO"; "leader" ]
            do! expectUsage site "--prefix needs a value: --prefix PREFIX" [ "kv"; "get"; "a"; "--prefix" ]
            do! expectUsage site "cannot be combined" [ "kv"; "get"; "--all"; "--keys-only"; "--count-only" ]
            do! expectUsage site "KEY is empty" [ "kv"; "get"; "" ]
            do! expectUsage site "RANGE_END is empty" [ "kv"; "del"; "a"; "" ]
            do! expectUsage site "specify exactly one of" [ "kv"; "get"; "--all"; "--prefix"; "a" ]
            do! expectUsage site "KEY is empty" [ "kv"; "get"; ""; "b" ]
            do! expectUsage site "not UTF-8" [ "kv"; "put"; "a\uFFFD"; "b" ]
            do! expectUsage site "is not an escape" [ "kv"; "put"; "a\\q"; "b"; "--escaped" ]
            do! expectUsage site "--output must be table, json, jsonl or simple, not xml" [ "kv"; "get"; "a"; "-o"; "xml" ]
            do! expectUsage site "--timeout: \"5\" is not a duration" [ "kv"; "get"; "a"; "--timeout"; "5" ]
            do! expectUsage site "--endpoints: \"nowhere\" is not an endpoint" [ "kv"; "get"; "a"; "--endpoints"; "nowhere" ]
            do! expectUsage site "--endpoints: the list of endpoints is empty" [ "kv"; "get"; "a"; "--endpoints"; "," ]
            do! expectUsage site "--concurrency must be from 1 to 1000" [ "import"; "-"; "--concurrency"; "0" ]
            do! expectUsage site "--concurrency must be a whole number" [ "import"; "-"; "--concurrency"; "x" ]
            do! expectUsage site "--from-line must be 1 or more" [ "import"; "-"; "--from-line"; "0" ]
            do! expectUsage site "--to NODE is required" [ "table"; "move-leader"; "default" ]
            do! expectUsage site "--to must be a whole number, 0 or more" [ "table"; "move-leader"; "default"; "--to"; "two" ]
            do! expectUsage site "--nodes must be 1, 3 or 5, not 2" [ "dev"; "--nodes"; "2" ]
            do! expectUsage site "--nodes must be 1, 3 or 5, not 0" [ "dev"; "--nodes"; "0" ]
            do! expectUsage site "--sites must be from 1 to 10, not 0" [ "dev"; "--sites"; "0" ]
            do! expectUsage site "--sites must be from 1 to 10, not 11" [ "dev"; "--sites"; "11" ]
            do! expectUsage site "--base-port must be from 0 to 65531, not 65533" [ "dev"; "--nodes"; "1"; "--base-port"; "65533" ]
            do! expectUsage site "--base-port must be from 0 to 65511, not 65513" [ "dev"; "--nodes"; "3"; "--base-port"; "65513" ]
            do! expectUsage site "--base-port must be from 0 to 65491, not -1" [ "dev"; "--nodes"; "5"; "--base-port"; "-1" ]
            do! expectUsage site "log-level must be DEBUG, INFO, WARN or ERROR" [ "dev"; "--log-level"; "LOUD" ]

            do!
                expectUsage
                    site
                    "`regatta leader` has no option --api.adress; did you mean --api.address?"
                    [ "leader"; "--api.adress"; "x" ]

            do! expectUsage site "data-dir must be set" [ "leader" ]
            do! expectUsage site "transaction, line 1" [ "kv"; "txn"; Path.Combine(AppContext.BaseDirectory, "regatta.deps.json") ]
        })

let private dashes =
    taskCase "Keys and values that start with a dash are accepted after -- and as option values; negative numbers everywhere" (fun () ->
        task {
            use! site = FakeSite.start ()

            for arguments in
                [ [ "kv"; "put"; "a"; "-5" ]
                  [ "kv"; "put"; "--"; "--b"; "-x" ]
                  [ "table"; "list"; "--token"; "-secret" ]
                  [ "table"; "list"; "--token=-secret" ] ] do
                let! result = Run.at site arguments
                Expect.equal result.Code ExitCode.Ok $"%A{arguments}: %s{result.Errors}"

            Expect.equal (site.State.Keys[Bytes.ofText "a"].Value.ToStringUtf8()) "-5" "a number"
            Expect.equal (site.State.Keys[Bytes.ofText "--b"].Value.ToStringUtf8()) "-x" "behind --"
        })

let private version =
    taskCase "--version prints the version, on one line" (fun () ->
        task {
            let! result = Run.regatta [ "--version" ]
            Expect.equal result.Code ExitCode.Ok result.Errors
            Expect.isTrue (Text.RegularExpressions.Regex.IsMatch(result.Output, @"^\d+\.\d+\.\d+\S*\n$")) result.Output
        })

let private completion =
    taskCase "Shells get completions" (fun () ->
        task {
            let suggest (line: string) =
                task {
                    // The name of this very program is what the parser drops from the line.
                    let name = System.CommandLine.RootCommand.ExecutableName
                    let text = $"{name} {line}"
                    let! result = Run.regatta [ $"[suggest:{text.Length}]"; text ]
                    return result.Output.Split([| '\n'; '\r' |], StringSplitOptions.RemoveEmptyEntries) |> List.ofArray
                }

            let! commands = suggest ""
            Expect.containsAll commands [ "kv"; "table"; "leader"; "dev" ] "commands"
            let! verbs = suggest "kv d"
            Expect.containsAll verbs [ "del" ] "verbs"
            Expect.isFalse (List.contains "get" verbs) "those that do not fit"
            let! formats = suggest "kv get a -o "
            Expect.containsAll formats [ "table"; "json"; "jsonl"; "simple" ] "values of an option"
            let! options = suggest "leader --raft.n"
            Expect.equal options [ "--raft.node-id" ] "the node's options"

            for shell in [ "bash"; "zsh"; "fish" ] do
                let! script = Run.regatta [ "completion"; shell ]
                Expect.equal script.Code ExitCode.Ok shell
                Expect.stringContains script.Output "[suggest:" shell
        })

let private emptyValues =
    testCase "An empty argument or option of any command is refused, unless it has a documented meaning" (fun () ->
        let root = Regatta.Cli.CommandLine.CreateRootCommand(Run.context Run.defaultSetup Stream.Null TextWriter.Null, false)

        let isAccepted (name: string) (words: string list) =
            try
                EmptyValueCheck.CheckArguments(words, root.Parse(Array.ofList words))
                true
            with :? CommandException as e ->
                Expect.equal e.Message $"{name} is empty" $"%A{words}"
                false

        let accepted =
            [ for command in CliCommandExtensions.Flatten root |> Seq.filter (fun command -> command.Subcommands.Count = 0) do
                  let path = (CliCommandExtensions.FullName command).Split ' ' |> List.ofArray |> List.tail
                  let title = String.concat " " path

                  for index, argument in Seq.indexed command.Arguments do
                      if isAccepted argument.Name (path @ List.replicate index "x" @ [ "" ]) then $"{title} {argument.Name}"

                  for option in CliCommandExtensions.AllOptions command do
                      if isAccepted option.Name (path @ [ option.Name + "=" ]) then $"{title} {option.Name}="

                      if option.Arity.MinimumNumberOfValues > 0 && option.Name <> "--message" then
                          if isAccepted option.Name (path @ [ option.Name; "" ]) then $"{title} {option.Name}" ]

        let expected = [ "kv put VALUE"; "kv watch --prefix"; "release hotfix VALUE"; "lock COMMAND"; "context set NAME" ]
        Expect.equal (set accepted) (set expected) "what may be empty")

let private emptyElsewhere =
    taskCase "An empty variable, list element or --flag= is refused, and nothing is sent" (fun () ->
        task {
            use! site = FakeSite.start ()
            do! expectUsage site "--context needs a value" [ "kv"; "get"; "a"; "--context" ]
            do! expectUsage site "--yes is empty" [ "kv"; "del"; "--prefix"; "a"; "--yes=" ]
            do! expectUsage site "has an empty element" [ "kv"; "put"; "a"; "1"; "--wait-for"; "eu," ]
            do! expectUsage site "has an empty element" [ "status"; "--sites"; " " ]

            for name in Regatta.Cli.Settings.CliEnvironmentVariables.All |> Seq.except [ "REGATTA_TIMEOUT"; "NO_COLOR" ] do
                let words = if name = "REGATTA_CONFIG" then [ "leader"; "--print-config" ] else [ "kv"; "get"; "a" ]
                let setup = { Run.defaultSetup with Environment = [ "REGATTA_ENDPOINTS", site.Endpoint; name, "" ] }
                let! result = Run.withSetup setup words
                Expect.equal (result.Code, result.Errors.Split('\n')[0]) (ExitCode.Usage, $"regatta: {name} is empty") name

            Expect.isEmpty site.State.Calls "nothing is sent"
            let setup = { Run.defaultSetup with Environment = [ "REGATTA_ENDPOINTS", "" ] }
            let! overridden = Run.withSetup setup [ "kv"; "put"; "a"; ""; "-m"; ""; "--endpoints"; site.Endpoint ]
            Expect.equal overridden.Code ExitCode.Ok overridden.Errors
        })

let private plaintext =
    testCase "A token needs TLS, loopback or an explicit http://" (fun () ->
        let isAllowed (options: Regatta.Client.ClientOptions) =
            try
                PlaintextCheck.ThrowIfExposed(options, "token", "--endpoints", "--cacert")
                true
            with :? CommandException ->
                false

        let at = Regatta.Client.ClientOptions.Of
        Expect.all [ "127.0.0.2:1"; "[::1]:1"; "LOCALHOST:1"; "http://a.test:1"; "https://a.test:1" ] (at >> isAllowed) "allowed"
        Expect.all [ "a.test:1"; "localhost.test:1"; "127.0.0.1:1,10.0.0.1:1" ] (at >> isAllowed >> not) "refused")

let private passwords =
    taskCase "No message repeats a password or a mistyped option's token" (fun () ->
        task {
            use! site = FakeSite.start ()
            let node more = [ "leader"; "--print-config"; "--data-dir"; "/d" ] @ more

            for words in
                [ node [ "--telemetry.endpoint"; "https://me:s3cret@127.0.0.1:1" ]
                  node [ "--replication.leader-address"; "me:s3cret@127.0.0.1:1" ]
                  node [ "--api.advertise-address"; "https://me:s3cret@127.0.0.1:1" ]
                  node [ "--access.oidc-issuer"; "https://s3cret@127.0.0.1:1"; "--access.oidc-client-id"; "c" ]
                  node [ "--backup.storage"; "ftp://me:s3cret/x@bucket" ]
                  [ "backup"; "list"; "ftp://me:s3cret/x@bucket" ]
                  [ "status"; "https://me:s3cret@127.0.0.1:1"; "--endpoints"; site.Endpoint ]
                  [ "status"; "--tokn=s3cret"; "--endpoints"; site.Endpoint ] ] do
                let! result = Run.regatta words
                Expect.equal result.Code ExitCode.Usage $"%A{words}"
                Expect.isFalse ((result.Output + result.Errors).Contains "s3cret") result.Errors

            let problem = Regatta.Backups.BackupStorageFactory.ValidateLocation
            Expect.stringStarts (string (problem "s3://id:s3/cret@bucket")) "cannot have a user name" "a key in the location"
            Expect.isNull (problem "s3://bucket/me@home") "an @ in the prefix"
        })

let all =
    testList "usage" [ wrong; plaintext; passwords; emptyValues; emptyElsewhere; helpCommand; dashes; version; completion ]
