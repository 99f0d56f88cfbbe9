/// What keeps a quiet node light: decision 0065.
module Regatta.Node.Tests.QuietNodeTests

open System
open Expecto
open Regatta.Node.Options
open Regatta.Platform

let private aligned (pause: int64) now = int64 (SharedTicks.Align(TimeSpan.FromMilliseconds pause, now).TotalMilliseconds)

let tests =
    testList
        "quiet node"
        [ testCase "a pause ends at a shared tick, at most 12 ms late, and is never empty" (fun () ->
              for now in 0L .. 400L do
                  Expect.equal (aligned -1L now, aligned 0L now, aligned 1L now) (-1L, 0L, 1L) "no end, no pause, and the shortest"

                  for pause in [ 200L; 250L; 1000L; 60_000L ] do
                      let actual = aligned pause now
                      Expect.equal ((now + actual) % 200L) 0L $"the end of {pause} ms at {now}"
                      Expect.isTrue (actual > pause - 200L && actual <= pause + 12L) $"{actual} ms for {pause} at {now}")

          testCase "work that begins just after its tick keeps its period" (fun () -> Expect.equal (aligned 990L 5L) 995L "the pause")

          testCase "caches and write buffers shrink with a container below 1 GiB" (fun () ->
              let sizes (container: int64) =
                  let options = MemoryBudgets.Fit(NodeOptions(), (container <<< 20) * 3L / 4L)
                  let storage, log = options.Storage, options.Log

                  [ storage.BlockCacheBytes; storage.WriteBufferBytes; log.BlockCacheBytes; log.WriteBufferBytes ]
                  |> List.map (fun n -> n >>> 20)

              Expect.equal (sizes 65_536L) [ 32L; 64L; 8L; 16L ] "MiB on a large machine"
              Expect.equal (sizes 192L) [ 6L; 12L; 1L; 3L ] "MiB in 192 MiB"
              Expect.equal (sizes 8L) [ 1L; 1L; 1L; 1L ] "the least") ]
