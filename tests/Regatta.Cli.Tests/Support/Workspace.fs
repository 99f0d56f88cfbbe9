/// A node and a scratch directory, for the tests of apply, diff, export and sync.
module Workspace

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Sites

let wait (running: Task<'a>) = running.WaitAsync(Launched.timeout).GetAwaiter().GetResult()

/// Standard input of a user who answers after something else has happened.
type private DelayedInput(beforeAnswer: unit -> unit, answer: string) =
    inherit MemoryStream(Bytes.ofText $"{answer}\n")

    override _.ReadAsync(buffer: Memory<byte>, token: CancellationToken) =
        beforeAnswer ()
        base.ReadAsync(buffer, token)

/// Runs command lines against one node. Words are separated by spaces, and `~` is the scratch directory.
type Shell(root: string, endpoint: string) =
    member _.Endpoint = endpoint
    /// The URL of the node's HTTP port.
    member val Rest = "" with get, set
    member _.Setup = { Run.defaultSetup with Environment = [ "REGATTA_ENDPOINTS", endpoint ] }
    member _.Path(relative: string) = Path.Join(root, relative)

    member _.Words(line: string) =
        if line.StartsWith "sync " then Needs.unix "`regatta sync`"
        [ for word in line.Split ' ' -> word.Replace("~", root) ]

    member shell.Run(line: string) = wait (Run.withSetup shell.Setup (shell.Words line))

    /// The standard output of a command that must exit with this code.
    member shell.Output(code: int, line: string) =
        let result = shell.Run line
        Expect.equal result.Code code $"{line}: {result.Errors}"
        result.Output

    member shell.Do(line: string) = shell.Output(ExitCode.Ok, line) |> ignore

    member shell.ExpectFailure(code: int, line: string, reason: string) =
        let result = shell.Run line
        Expect.stringContains result.Errors reason line
        Expect.equal result.Code code line

    /// Runs `beforeAnswer` between a command's plan and its confirmation. Returns the exit code and standard error.
    member shell.Confirm(line: string, beforeAnswer: unit -> unit, ?answer: string) =
        use errors = new StringWriter()
        use input = new DelayedInput(beforeAnswer, defaultArg answer "yes")
        let context = Run.contextWith input { shell.Setup with InputIsTerminal = true } Stream.Null errors
        let code = wait (CommandLine.RunAsync(Array.ofList (shell.Words line), context, CancellationToken.None))
        code, errors.ToString()

    member shell.Write(files: (string * string) list) =
        for path, text in files do
            Directory.CreateDirectory(nonNull (Path.GetDirectoryName(shell.Path path))) |> ignore
            File.WriteAllText(shell.Path path, text)

    member shell.Link(path: string, target: string) =
        Needs.unix "symbolic links"
        File.CreateSymbolicLink(shell.Path path, target) |> ignore

    /// The files that a program can open under a directory, without .git and the snapshots of sync.
    member shell.Files(directory: string) =
        let top = shell.Path directory
        let isOwn (name: string) = name.StartsWith ".." || name = ".git"
        let isShown (file: string) = not (Array.exists isOwn (file.Split Path.DirectorySeparatorChar))

        List.sort
            [ for file in Directory.EnumerateFiles(top, "*", SearchOption.AllDirectories) |> Seq.filter isShown do
                  match File.ResolveLinkTarget(file, true) with
                  | NonNull target when not target.Exists -> ()
                  | _ -> yield Path.GetRelativePath(top, file).Replace(Path.DirectorySeparatorChar, '/'), File.ReadAllText file ]

    /// The content of the default table, as KEY=VALUE separated by spaces.
    member shell.Keys = shell.Run("kv get --all -o simple").Output.Replace('\t', '=').Replace('\n', ' ').Trim()

/// Starts nodes together. Returns a shell for each.
let startShells (fleet: Fleet) (nodes: Node list) =
    nodes |> List.iter _.Launch([ "--log-level"; "ERROR" ])
    nodes |> List.iter (fun node -> wait (node.WaitForReady()))
    let root = Directory.CreateDirectory(fleet.Path "home").FullName
    [ for node in nodes -> Shell(root, node.Endpoint, Rest = node.Rest) ]

let private longKeys = "--limits.max-key-bytes 8192"
let private words (line: string) = List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries))

let oneSiteWith options name (body: Shell -> unit) =
    testCase name (fun () ->
        use fleet = Fleet.Real InProcess
        fleet.LeaderSite(1, words options) |> startShells fleet |> List.exactlyOne |> body)

let oneSite name body = oneSiteWith longKeys name body

/// The body gets the leader site, a follower site, and a function that cuts the link between them.
let twoSites name (body: Shell -> Shell -> (unit -> unit) -> unit) =
    testCase name (fun () ->
        use fleet = Fleet.Real InProcess
        let leader = fleet.LeaderSite(1, words longKeys)
        let shells = List.collect (startShells fleet) [ leader; fleet.FollowerSite(leader, 1, []) ]
        body shells[0] shells[1] leader.Head.Link.Close)
