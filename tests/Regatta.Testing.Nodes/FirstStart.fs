namespace Regatta.Testing.Nodes

open System
open System.Collections.Concurrent
open System.IO

/// The step that `regatta site init` takes, without the cost of its process.
module FirstStart =
    let private knowsInit = ConcurrentDictionary<string, bool>()

    /// Whether a program waits for the step. An older one refuses a directory that has the request.
    let isNeededBy (regatta: string) =
        let ask (program: string) = (Machine.run (TimeSpan.FromMinutes 1.0) program [ "site"; "init"; "--help" ]).ExitCode = 0
        knowsInit.GetOrAdd(regatta, Func<string, bool> ask)

    let isEmpty (data: string) =
        if Directory.Exists data then
            Directory.GetFileSystemEntries data |> Array.forall (fun entry -> entry.EndsWith "lost+found")
        else
            not (File.Exists data)

    /// The value of an option that is given as two arguments.
    let valueOf (option: string) (arguments: string list) =
        arguments |> List.pairwise |> List.tryFindBack (fst >> (=) option) |> Option.map snd

    /// Lets the node of an empty directory create a site, unless a peer has one. `admin` is empty for a site without access rules.
    let request (admin: string) (data: string) =
        if isEmpty data then
            Directory.CreateDirectory data |> ignore
            File.WriteAllText(Path.Combine(data, "init"), admin)
