namespace Regatta.Toxiproxy.Server

open System
open System.Buffers
open System.Collections.Generic
open System.Threading.Tasks

/// One direction of a connection: data goes from its source through a stage for each toxic to its destination. Without toxics it is a
/// simple copy loop. Not thread-safe.
[<Sealed>]
type internal Link(direction: Direction, source: Peer, destination: Peer, seed: int) =
    // The buffer size of the original.
    static let bufferSize = 32 * 1024

    static let noopToxic =
        { Name = ""
          Kind = Kind.Noop
          Stream = ""
          Direction = Direction.Upstream
          Toxicity = 0.0f }

    let random = lazy Random seed
    let flow = Flow(source, destination)
    let first = Stage(flow, noopToxic, Random.Shared)
    let stages = Dictionary<string, Stage>()
    let stageTasks = List<Task>()

    let copyAsync () =
        task {
            let buffer = ArrayPool<byte>.Shared.Rent bufferSize
            let mutable running = true

            while running do
                let! length = flow.ReceiveAsync(Memory(buffer, 0, bufferSize))
                let bytes = ReadOnlyMemory(buffer, 0, length)

                if length = 0 then first.Close()
                elif first.IsLast then do! flow.SendAsync bytes
                else do! first.ForwardAsync(Chunk.Copy(bytes, Clock.now ()))

                running <- length > 0 && not flow.IsClosed

            ArrayPool<byte>.Shared.Return buffer
        }

    let copying = lazy flow.GuardAsync copyAsync

    member _.Direction = direction

    /// Appends a toxic to the chain.
    member _.Add(toxic: Toxic) =
        let stage = Stage(flow, toxic, Random(random.Value.Next()))

        if stage.AppendTo first then
            stages.Add(toxic.Name, stage)
            stageTasks.RemoveAll(fun task -> task.IsCompletedSuccessfully) |> ignore
            stageTasks.Add(Task.Run<unit>(fun () -> flow.GuardAsync(fun () -> Behaviour.runAsync stage)))

    member _.Update(toxic: Toxic) =
        match stages.TryGetValue toxic.Name with
        | true, stage -> stage.Update toxic
        | _ -> ()

    member _.Remove(toxic: Toxic) =
        match stages.TryGetValue toxic.Name with
        | true, stage ->
            stages.Remove toxic.Name |> ignore
            stage.Remove()
        | _ -> ()

    /// Starts copying. Call it after the initial toxics were added.
    member _.Start() = copying.Force() |> ignore

    /// Closes the destination.
    member _.Abort() = flow.Close()

    /// Completes when both ends are closed.
    member _.WaitForCloseAsync() =
        task {
            do! copying.Value
            do! flow.Ended
        }

    /// Completes when its stages have stopped, too. It gets no toxics after that.
    member _.WaitForStagesAsync() = Task.WhenAll stageTasks
