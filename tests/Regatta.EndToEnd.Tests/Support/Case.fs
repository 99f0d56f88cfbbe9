namespace Regatta.EndToEnd.Tests

open System.Threading.Tasks
open Expecto
open Regatta.Testing

module Case =
    /// A test whose body is a task. Expecto's own `testTask` cannot `use` what is only IDisposable.
    let ofTask name (body: unit -> Task<unit>) = testCase name (fun () -> (AsyncDisposal.run body).GetAwaiter().GetResult())

    /// One that only a long set runs, because it takes half a minute and a quicker one, or the chaos run of CI, finds the same defects.
    let ofLongTask name body = Tier.long (ofTask name body)
