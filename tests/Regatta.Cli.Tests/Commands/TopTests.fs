module TopTests

open Expecto
open Launched

let all =
    testList
        "top"
        [ taskCase "shows the tables, keys and clients that have the most calls" (fun () ->
              withNode (fun regatta ->
                  task {
                      // One of 32 calls is counted, on each thread.
                      for number in 1..400 do
                          let! _ = outputOf (regatta [] [ "kv"; "put"; "busy"; string number ])
                          ()

                      let! output = rows (regatta [] [ "top"; "--once"; "-o"; "simple" ])

                      Expect.equal
                          [ for row in output -> List.take 2 row ]
                          [ [ "default"; "-" ]; [ "default"; "busy" ]; [ "-"; "-" ] ]
                          "the table, its key, and a client"

                      Expect.equal output.[2].[4] "127.0.0.1" "the client"
                      Expect.isGreaterThan (int (output.[2].[5])) 0 "its requests a second"

                      Expect.isGreaterThan (int (output.[1].[3])) 0 "writes a second"
                  })) ]
