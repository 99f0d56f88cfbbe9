/// A thread pool that runs nothing, as if clients' work had filled it. Only for tests that are marked `testSequenced`.
module Regatta.Testing.StoppedPool

open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing.TaskFixtures

let private whileStopped (body: unit -> unit) =
    let (threads, _), (maxThreads, maxPorts) = ThreadPool.GetMinThreads(), ThreadPool.GetMaxThreads()
    // These are not disposed, because the pool's threads still use them after the test.
    let blocked, release = new CountdownEvent(threads), new ManualResetEventSlim()

    try
        Expect.isTrue (ThreadPool.SetMaxThreads(threads, maxPorts)) "the pool cannot grow"

        for _ in 1..threads do
            ThreadPool.QueueUserWorkItem(fun _ ->
                blocked.Signal() |> ignore
                release.Wait())
            |> ignore

        Expect.isTrue (blocked.Wait testTimeout) "all threads of the pool are taken"
        let canary = Task.Run ignore
        body ()
        Expect.isFalse canary.IsCompleted "the pool has run nothing"
    finally
        release.Set()
        ThreadPool.SetMaxThreads(maxThreads, maxPorts) |> ignore

/// Runs the body on a thread of its own, while the pool is stopped.
let run (body: unit -> unit) : Task =
    Task.Factory.StartNew((fun () -> whileStopped body), CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default)
