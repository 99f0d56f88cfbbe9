/// The window of a transfer, on a model of a link with an unlimited queue.
module Regatta.Transport.Tests.TransferWindowTests

open System
open System.Collections.Generic
open Expecto
open Regatta.Transport

type private Transfer() =
    let now, busyUntil = ref 0., ref 0.
    let inFlight = Queue<float * SentChunk>()

    let window =
        TransferWindow
            { new TimeProvider() with
                member _.TimestampFrequency = 1_000_000L
                member _.GetTimestamp() = int64 (now.Value * 1e6) }

    member _.Window = window
    member _.Pause seconds = now.Value <- now.Value + seconds

    /// Sends for two minutes. Returns the share of the link that was used, and the longest queue of the second minute, in seconds.
    member _.Run(kbit: float, roundTrip: float) =
        let startedAt = now.Value
        let mutable bytes, queue = 0., 0.

        while now.Value < startedAt + 120. do
            while window.CanSend do
                let chunk = window.RecordSend window.ChunkBytes
                busyUntil.Value <- max busyUntil.Value now.Value + float chunk.Bytes / (kbit * 125.)
                inFlight.Enqueue(busyUntil.Value + roundTrip, chunk)
                if now.Value > startedAt + 60. then queue <- max queue (busyUntil.Value - now.Value)

            let arrival, chunk = inFlight.Dequeue()
            now.Value <- max now.Value arrival
            window.RecordDelivery chunk
            bytes <- bytes + float chunk.Bytes

        bytes / (kbit * 125.) / (now.Value - startedAt), queue

let private expectFull (share, queue) =
    Expect.isGreaterThan share 0.75 "the share of the link"
    Expect.isLessThan queue 1.5 "the queue in seconds"

let tests =
    testList
        "a transfer window"
        [ for kbit, roundTrip in [ 128., 0.05; 256., 0.2; 256., 2.; 10_000., 0.6; 100_000., 0.2 ] do
              testCase $"fills {kbit} kbit/s at {roundTrip * 1000.} ms with a short queue" (fun () ->
                  Transfer().Run(kbit, roundTrip) |> expectFull)

          for change, link in [ "thinner", (256., 0.05); "longer", (1000., 1.) ] do
              testCase $"adapts to a link that becomes {change}" (fun () ->
                  let transfer = Transfer()
                  transfer.Run(2000., 0.05) |> ignore
                  transfer.Run link |> expectFull)

          testCase "starts small again after a pause" (fun () ->
              let transfer = Transfer()
              let initial = transfer.Window.LimitBytes
              transfer.Run(10_000., 0.05) |> ignore
              transfer.Pause 11.
              Expect.equal transfer.Window.LimitBytes initial "the window") ]
