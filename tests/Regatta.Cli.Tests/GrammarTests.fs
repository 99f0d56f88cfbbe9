/// The rules of docs/reference/grammar.md, checked over the whole command tree.
module GrammarTests

open System
open System.CommandLine
open System.CommandLine.Parsing
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Cli.Help
open Regatta.Cli.Input
open Regatta.Cli.Running
open Regatta.Node.Options

let private repository = Path.GetFullPath(Path.Combine(__SOURCE_DIRECTORY__, "..", ".."))
let private tree () : Command = Regatta.Cli.CommandLine.CreateRootCommand(Run.context Run.defaultSetup Stream.Null TextWriter.Null, true)
let private commands () = CliCommandExtensions.Flatten(tree ()) |> Seq.tail |> List.ofSeq
let private runnableCommands () = commands () |> List.filter (fun command -> not (isNull command.Action))
let private path (command: Command) = CommandHelpIndex.GetPath command
let private words (line: string) = List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries))
let private options (command: Command) = List.ofSeq (CliCommandExtensions.AllOptions command)

let private hasOption (name: string) command =
    options command |> List.exists (fun option -> option.Name = name || option.Aliases.Contains name)

let private commandsWithOption name = runnableCommands () |> List.filter (hasOption name) |> List.map path |> set
let private outputOf line = Launched.outputOf (Run.regatta (words line))

let private count =
    testCase "there are at most 76 commands, and none is hidden" (fun () ->
        Expect.isLessThanOrEqual (runnableCommands ()).Length 76 "commands"
        Expect.isEmpty (commands () |> List.filter _.Hidden) "hidden commands")

let private tables =
    testCase "table, release and migrate take the table as a required first argument, and no other command does" (fun () ->
        for command in runnableCommands () do
            let name = path command

            if Regex.IsMatch(name, "^(table|release|migrate) ") && name <> "table list" then
                let first = command.Arguments[0]
                Expect.equal (first.Name, first.Arity.MinimumNumberOfValues, hasOption "--table" command) ("TABLE", 1, false) name
            else
                Expect.all command.Arguments (fun argument -> argument.Name <> "TABLE") name
                Expect.equal (hasOption "-t" command) (hasOption "--table" command) name)

let private sameOptions =
    testCase "--prefix always takes a value, a short form stands for one option, and --yes comes with --dry-run" (fun () ->
        let every = runnableCommands () |> List.collect options

        for option in every do
            if option.Name = "--prefix" then Expect.equal option.HelpName "PREFIX" "the value of --prefix"

            for alias in option.Aliases do
                Expect.all every (fun other -> other.Name = option.Name || not (other.Aliases.Contains alias)) alias

        Expect.isEmpty (commandsWithOption "--yes" - commandsWithOption "--dry-run") "commands that ask, but have no dry run")

let private reading =
    taskCase "all commands that read keys have the same read options, and obey them" (fun () ->
        Launched.withNode (fun regatta ->
            task {
                for option in [ "--consistency"; "--min-revision"; "--max-staleness"; "--forward"; "--session" ] do
                    Expect.containsAll (commandsWithOption option) [ "kv get"; "kv list"; "export"; "diff" ] option

                Expect.isEmpty (commandsWithOption "--local" + commandsWithOption "--linearizable") "other spellings"
                let! _ = regatta [] (words "kv put a 1")

                for line in [ "kv get a"; "kv list"; "export"; "export --dir nowhere --dry-run"; "diff --to-table default" ] do
                    let! current = regatta [] (words $"{line} --min-revision 1")
                    let! future = regatta [] (words $"{line} --min-revision 9 --timeout 100ms")
                    Expect.equal current.Code ExitCode.Ok $"{line}: {current.Errors}"
                    Expect.notEqual future.Code ExitCode.Ok line
            }))

let private overview =
    taskCase "regatta --help lists every top-level command on one line, within 35 lines of 80 columns" (fun () ->
        task {
            let! help = outputOf "--help"
            let lines = help.TrimEnd().Split '\n'
            Expect.isLessThanOrEqual lines.Length 35 "lines"
            Expect.all lines (fun line -> line.Length <= 80) "columns"
            let listing = [ for line in Array.filter (fun (line: string) -> line.StartsWith ' ') lines -> (words line).Head ]
            Expect.equal (List.sort listing) (List.sort [ for command in (tree ()).Subcommands -> command.Name ]) "commands"
        })

/// What is wrong with the names in a command line, which may lack arguments.
let rec private unknownNames (command: Command) (line: string list) =
    match line with
    | "--context" :: _ :: rest -> unknownNames command rest
    | word :: rest when command.Subcommands.Count > 0 && Regex.IsMatch(word, "^[a-z-]+$") && word[0] <> '-' ->
        match command.Subcommands |> Seq.tryFind (fun sub -> sub.Name = word || sub.Aliases.Contains word) with
        | Some sub -> unknownNames sub rest
        | None -> [ word ]
    | _ ->
        line
        |> List.takeWhile (fun word -> word <> "--")
        |> List.filter (fun word ->
            Regex.IsMatch(word, "^--?[a-z][a-z.-]*$") && not (Seq.exists (hasOption word) (CliCommandExtensions.Flatten command)))

let private examples =
    testCase "every command has examples, and they parse" (fun () ->
        let root = tree ()

        for command in runnableCommands () do
            Expect.isNonEmpty (CommandHelpIndex.GetEntry command).Examples (path command)

            for example in (CommandHelpIndex.GetEntry command).Examples do
                let line = CommandLineParser.SplitCommandLine example |> Seq.tail |> List.ofSeq
                Expect.isEmpty (unknownNames root line) example
                // Contexts are looked up while parsing.
                let line = line |> List.mapi (fun at word -> if at > 0 && line[at - 1] = "--context" then "" else word)
                Expect.isEmpty (root.Parse(line, ParserConfiguration(ResponseFileTokenReplacer = null)).Errors) example)

let rec private files (directory: string) =
    [ yield!
          Directory.GetFiles directory
          |> Array.filter (fun file -> Regex.IsMatch(file, @"\.(md|cs|js|html|proto|yaml|json|txt)$"))

      for below in Directory.GetDirectories directory do
          if not (Regex.IsMatch(below, @"[/\\](bin|obj|vendor|node_modules|\.vitepress)$")) then yield! files below ]

let private quoted =
    testCase "every command and option that a document or a message quotes exists" (fun () ->
        let root = tree ()
        // A string such as "regatta site key 1" labels signed data.
        let quote =
            Regex("""(?:[`"']|<c>|<code>|^ *|\$\()regatta (?![a-z ]+ 1")(?:help )?([^`"<|#;&()\n]+)""", RegexOptions.Multiline)

        let at name = Path.Combine(repository, name)

        let quotes =
            [ for file in [ at "README.md"; at "CONTRIBUTING.md" ] @ files (at "docs") @ files (at "src") do
                  for regexMatch in quote.Matches(File.ReadAllText(file).Replace("\\\n", "")) -> file, regexMatch.Groups[1].Value ]

        let wrong =
            [ for file, line in quotes do
                  for name in unknownNames root (words (line.Replace('\'', ' '))) -> $"{file}: {name} in `regatta {line}`" ]

        Expect.isGreaterThan quotes.Length 500 "quotes"
        Expect.isEmpty wrong (String.concat "\n" wrong))

let private numbers =
    taskCase "an option that gets text instead of a number names no .NET type" (fun () ->
        task {
            for command in runnableCommands () do
                for option in command.Options do
                    if option.ValueType.IsValueType && option.ValueType <> typeof<bool> then
                        let arguments = [ for argument in command.Arguments -> if argument.Name = "NODE" then "1=a:1" else "a" ]
                        let! result = Run.regatta (words (path command) @ arguments @ [ option.Name; "x" ])
                        Expect.equal result.Code ExitCode.Usage result.Errors
                        Expect.isFalse (result.Errors.Contains "System.") result.Errors
        })

let private nodeOptions =
    taskCase "a node's help shows at most 20 node options, and --help-all shows all" (fun () ->
        task {
            let optionsIn (help: string) = OptionCatalog.All |> Seq.filter (fun one -> Regex.IsMatch(help, $"\n  --{one.Name}[ ,]"))

            for role in [ "leader"; "follower" ] do
                let! basic = outputOf $"{role} --help"
                let! full = outputOf $"{role} --help-all"
                Expect.isLessThanOrEqual (Seq.length (optionsIn basic)) 20 role
                Expect.hasLength (optionsIn full) OptionCatalog.All.Length role
        })

let private aliases =
    taskCase "Go Regatta's name for an option works as a flag, as a variable and in a file" (fun () ->
        Launched.withTempDirectory (fun directory ->
            task {
                let file = Path.Combine(directory, "node.yaml")
                File.WriteAllText(file, "memberlist:\n  cluster-name: eu\n")

                for environment, flags in
                    [ [], "--memberlist.cluster-name eu"
                      [ "MEMBERLIST.CLUSTER-NAME", "eu" ], ""
                      [ "REGATTA_MEMBERLIST_CLUSTER_NAME", "eu" ], ""
                      [ "REGATTA_CONFIG", file ], "" ] do
                    let setup = { Run.defaultSetup with Environment = environment }
                    let! config = Launched.outputOf (Run.withSetup setup (words $"leader --print-config --data-dir data {flags}"))
                    Expect.stringContains config "\nsite-name: eu " $"%A{environment} {flags}"
            }))

let private secret =
    taskCase "help does not print the token from the environment" (fun () ->
        task {
            let! help =
                Launched.outputOf (
                    Run.withSetup { Run.defaultSetup with Environment = [ "REGATTA_TOKEN", "t0k3n" ] } (words "top --help-all")
                )

            Expect.equal (help.Contains "--token TOKEN", help.Contains "t0k3n") (true, false) help
        })

let private reference =
    taskCase "docs/reference/cli.md has every exit code, every variable and the help of every command" (fun () ->
        task {
            let file = Path.Combine(repository, "docs", "reference", "cli.md")
            let marker = "<!-- The rest is generated: see CONTRIBUTING.md. -->\n"
            let chapters = File.ReadAllText(file).Split(marker)[0]
            let page = Text.StringBuilder(chapters + marker)

            for command in tree () :: runnableCommands () do
                let flag = if path command = "context set" then "--help-all" else "--help"

                let! help =
                    Launched.outputOf (
                        Run.withSetup { Run.defaultSetup with Environment = [ "REGATTA_TIMEOUT", "" ] } (words $"{path command} {flag}")
                    )

                page.Append($"\n## `{CliCommandExtensions.FullName command}`\n\n```text\n{help}```\n") |> ignore

            if Environment.GetEnvironmentVariable "REGATTA_WRITE_DOCS" = "1" then File.WriteAllText(file, string page)

            Expect.equal (File.ReadAllText file) (string page) "run this test with REGATTA_WRITE_DOCS=1"
            Expect.all (typeof<ExitCode>.GetFields()) (fun code -> chapters.Contains $"| {code.GetRawConstantValue()} |") "exit codes"
            Expect.all Regatta.Cli.Settings.CliEnvironmentVariables.All (fun name -> chapters.Contains $"| `{name}` |") "variables"
        })

let all =
    testList "grammar" [ count; tables; sameOptions; reading; overview; examples; quoted; numbers; nodeOptions; aliases; secret; reference ]
