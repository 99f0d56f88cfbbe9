namespace Regatta.Chaos

open System
open System.IO
open Regatta.Testing.Nodes

/// Builds the node from the last commit, without a bug or with one of chaos/planted-bugs.d. Each build replaces the previous one.
type PlantedNodes() =
    let scratch = new TempDirectory()
    let worktree = scratch.PathOf "tree"

    /// The path of the built program, or what the failed build printed.
    member _.Build(bug: string option) : Result<string, string> =
        let file (path: string) = Path.Combine(Build.repository, path)
        let patch = bug |> Option.map (fun name -> file $"chaos/planted-bugs.d/{name}.patch") |> Option.toList
        let build = Machine.run (TimeSpan.FromMinutes 20.0) (file "tests/scripts/plant") ([ worktree; "src/Regatta.Cli" ] @ patch)

        if build.ExitCode = 0 then
            Ok(Path.Combine(worktree, "src/Regatta.Cli/bin/Release/net11.0/regatta"))
        else
            Error $"tests/scripts/plant failed with exit code {build.ExitCode}: {build.Error.Trim()} {build.Out.Trim()}"

    interface IDisposable with
        member _.Dispose() =
            if Directory.Exists worktree then
                Machine.runOrFail "git" [ "-C"; Build.repository; "worktree"; "remove"; "--force"; worktree ] |> ignore

            (scratch :> IDisposable).Dispose()
