namespace Regatta.Testing

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Testing.Platform.Capabilities.TestFramework
open Microsoft.Testing.Platform.Extensions.Messages
open Microsoft.Testing.Platform.Extensions.TestFramework
open Microsoft.Testing.Platform.Requests

type private NoCapabilities() =
    interface ITestFrameworkCapabilities with
        member _.Capabilities = Array.empty :> IReadOnlyCollection<ITestFrameworkCapability>

[<NoEquality; NoComparison>]
type internal RunSettings =
    {
        /// See TestSchedule.matches.
        Filter: string
        /// The most tests that run at a time.
        Parallelism: int
        /// A test that has not ended after this time fails, and the others get their turn.
        TimeLimit: TimeSpan
        /// No test starts after one has failed.
        StopsAtFailure: bool
        Journal: TestJournal option
    }

/// Adapts Expecto tests to Microsoft.Testing.Platform, for `dotnet test`, `dotnet run` and Stryker; there is no such package.
type internal ExpectoFramework(root: Test, settings: RunSettings) =
    let time = TimeProvider.System

    let node (test: FlatTest) (properties: IProperty list) =
        let name = TestSchedule.nameOf test
        TestNode(Uid = TestNodeUid name, DisplayName = name, Properties = PropertyBag(List.toArray properties))

    let selected (filter: ITestExecutionFilter) =
        let isSelected =
            match filter with
            | :? TestNodeUidListFilter as list -> (list.TestNodeUids |> Seq.map _.Value |> Set.ofSeq).Contains
            | _ -> fun name -> TestSchedule.matches settings.Filter name && not (settings.Journal |> Option.exists _.HasPassed(name))

        Test.toTestCodeList root |> List.filter (TestSchedule.nameOf >> isSelected)

    /// Each test has a thread of its own: many of them block, and the nodes in this process need the thread pool.
    let start (test: FlatTest) (token: CancellationToken) =
        let wait body = Async.StartImmediateAsTask(body, token).GetAwaiter().GetResult()

        let run () =
            match test.test with
            | Sync body -> body ()
            | SyncWithCancel body -> body token
            | Async body -> wait body
            | AsyncFsCheck(config, _, body) -> wait (body (defaultArg config FsCheckConfig.defaultConfig))

        Task.Factory.StartNew(Action run, token, TaskCreationOptions.LongRunning, TaskScheduler.Default)

    let outcomeOf (test: FlatTest) (token: CancellationToken) =
        task {
            try
                if test.state = Pending then skiptest "marked as pending in the source"
                let running = start test token
                let! first = Task.WhenAny(running, Task.Delay(settings.TimeLimit, time))
                if not (Object.ReferenceEquals(first, running)) then failtest $"it has not ended after {settings.TimeLimit}"
                do! running
                return TestPassed
            with e ->
                match e.GetBaseException() with
                | :? IgnoreException as skip -> return TestSkipped skip.Message
                | _ -> return TestFailed e
        }

    let execute (publish: TestNode -> Task) (token: CancellationToken) (hasFailed: bool ref) (test: FlatTest) : Task =
        task {
            if not (token.IsCancellationRequested || settings.StopsAtFailure && hasFailed.Value) then
                do! publish (node test [ InProgressTestNodeStateProperty.CachedInstance ])
                let startedAt, usedBefore = time.GetTimestamp(), ProcessorTime.used ()
                let! outcome = outcomeOf test token
                let elapsed, endedAt = time.GetElapsedTime startedAt, time.GetUtcNow()
                if outcome.IsTestFailed then hasFailed.Value <- true

                // Ctrl-C also ends the nodes of a test, so its outcome says nothing.
                if not token.IsCancellationRequested then
                    settings.Journal |> Option.iter _.Add(TestSchedule.nameOf test, outcome, elapsed, ProcessorTime.used () - usedBefore)

                let state: IProperty =
                    match outcome with
                    | TestPassed -> PassedTestNodeStateProperty.CachedInstance
                    | TestSkipped reason -> SkippedTestNodeStateProperty reason
                    | TestFailed error -> FailedTestNodeStateProperty(error, error.Message)

                do! publish (node test [ state; TimingProperty(TimingInfo(endedAt - elapsed, endedAt, elapsed)) ])
        }

    static member Capabilities = NoCapabilities() :> ITestFrameworkCapabilities

    interface IDataProducer with
        member _.DataTypesProduced = [| typeof<TestNodeUpdateMessage> |]

    interface ITestFramework with
        member _.CreateTestSessionAsync _ = Task.FromResult(CreateTestSessionResult(IsSuccess = true))
        member _.CloseTestSessionAsync _ = Task.FromResult(CloseTestSessionResult(IsSuccess = true))

        member this.ExecuteRequestAsync context =
            task {
                let publish (node: TestNode) =
                    context.MessageBus.PublishAsync(this, TestNodeUpdateMessage(context.Request.Session.SessionUid, node))

                try
                    match context.Request with
                    | :? DiscoverTestExecutionRequest as request ->
                        for test in selected request.Filter do
                            do! publish (node test [ DiscoveredTestNodeStateProperty.CachedInstance ])
                    | :? RunTestExecutionRequest as request ->
                        do!
                            TestSchedule.run
                                settings.Parallelism
                                (execute publish context.CancellationToken (ref false))
                                (selected request.Filter)
                    | _ -> ()
                finally
                    context.Complete()
            }

    interface Microsoft.Testing.Platform.Extensions.IExtension with
        member _.Uid = "regatta-expecto"
        member _.Version = "1.0.0"
        member _.DisplayName = "Expecto"
        member _.Description = "Expecto test trees on Microsoft.Testing.Platform"
        member _.IsEnabledAsync() = Task.FromResult true
