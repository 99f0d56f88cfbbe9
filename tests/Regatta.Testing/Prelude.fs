/// What tests of every project use. It is open wherever this project is referenced.
module Regatta.Testing.Prelude

open System
open System.IO
open System.Threading.Tasks

[<assembly: AutoOpen("Regatta.Testing.Prelude")>]
do ()

/// A test whose body is a task. Unlike Expecto's `testCaseTask`, it also fails if the disposal of a fixture finds an error.
let taskCase name (body: unit -> Task<unit>) = Expecto.Tests.testCaseTask name (fun () -> AsyncDisposal.run body)

/// A task test that only a long set runs, because it takes half a minute and a quicker test finds the same defects.
let longTaskCase name body = Tier.long (taskCase name body)

/// A temporary directory that is removed, whatever is in it, when the test is over.
type TempDirectory() =
    let path = Directory.CreateTempSubdirectory("regatta-test-").FullName
    member _.Path = path
    member _.PathOf(name: string) = Path.Combine(path, name)

    interface IDisposable with
        member _.Dispose() = if Directory.Exists path then OpenFiles.deleteDirectory path
