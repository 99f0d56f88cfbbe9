namespace Regatta.Testing.Nodes

open System
open System.IO
open Regatta.Testing

/// A temporary directory that is removed, whatever is in it, when the test is over.
type TempDirectory() =
    let path = Directory.CreateTempSubdirectory("regatta-test-").FullName
    member _.Path = path
    member _.PathOf name = Path.Combine(path, name)

    interface IDisposable with
        member _.Dispose() = OpenFiles.deleteDirectory path
