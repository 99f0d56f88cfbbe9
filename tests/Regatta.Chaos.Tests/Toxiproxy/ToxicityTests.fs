module Regatta.Chaos.Tests.Toxiproxy.ToxicityTests

open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

/// On how many of so many connections, one after the other, a toxic of this toxicity acts, and on which.
let private affected (line: Line) toxicity count =
    task {
        let toxic = { NewToxic.on Downstream (Toxic.LimitData 1L) with Toxicity = toxicity; Name = Some "t" }
        let! name = line.AddAsync toxic
        let seen = ResizeArray<bool>()

        for _ in 1..count do
            use! sockets = line.ConnectAsync()
            do! Wire.send sockets.Server [| 1uy; 2uy |]
            sockets.Server.Dispose()
            let! bytes, _ = Wire.readToEnd sockets.Client
            seen.Add(bytes.Length = 1)

        do! line.RemoveAsync name
        return List.ofSeq seen
    }

let private countAffected = List.filter id >> List.length

/// On which connections it acts with this seed.
let private affectedWithSeed seed =
    task {
        let seen = ResizeArray<bool>()

        do!
            Subject.using seed (fun subject ->
                Line.on subject (fun line ->
                    task {
                        let! found = affected line 0.5f 60
                        seen.AddRange found
                    }))

        return List.ofSeq seen
    }

let tests =
    testList
        "toxicity"
        [ Line.test "0 is never" (fun line ->
              task {
                  let! seen = affected line 0.0f 20
                  Expect.equal (countAffected seen) 0 "acted"
              })

          Line.test "1 is always" (fun line ->
              task {
                  let! seen = affected line 1.0f 20
                  Expect.equal (countAffected seen) 20 "acted"
              })

          Line.testInProcess "0.5 is about half of the connections" (fun line ->
              task {
                  let! seen = affected line 0.5f 200

                  Expect.isTrue
                      (countAffected seen > 70 && countAffected seen < 130)
                      $"acted on {countAffected seen} of 200, seed {Seed.current}"
              })

          Line.test "is decided again after an update" (fun line ->
              task {
                  let! name = line.AddAsync { NewToxic.on Upstream (Toxic.Bandwidth 0L) with Toxicity = 0.0f }
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  let! _ = Wire.readExactly sockets.Server 1
                  do! line.UpdateAsync(name, Toxic.Bandwidth 0L, 1.0f)
                  do! Wire.send sockets.Client [| 2uy |]
                  do! Wire.send sockets.Server [| 3uy |]
                  let! _ = Wire.readExactly sockets.Client 1
                  Expect.equal sockets.Server.Available 0 "it stalls now"
                  do! line.UpdateAsync(name, Toxic.Bandwidth 0L, 0.0f)
                  let! bytes = Wire.readExactly sockets.Server 1
                  Expect.equal bytes [| 2uy |] "and no more"
              })

          taskCase "the same seed gives the same decisions, and another one others" (fun () ->
              task {
                  let! first = affectedWithSeed 1
                  let! two = affectedWithSeed 1
                  let! other = affectedWithSeed 2
                  Expect.equal two first "the same"
                  Expect.notEqual other first "another"
              }) ]
