/// `regatta lease`, `regatta lock` and `regatta kv put --ttl`, with a real node.
module LeaseTests

open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli.Running
open Regatta.Testing
open Launched

let private leases =
    taskCase "a key is deleted when its lease ends" (fun () ->
        withNode (fun regatta ->
            task {
                let run arguments = regatta [] arguments
                let! granted = rows (run [ "lease"; "grant"; "1m" ])
                let id = granted.Head.Head.Substring("lease ".Length)
                Expect.equal granted.Tail [ [ "ttl_seconds 60" ]; [ "left_seconds 60" ]; [ "keys " ] ] "a new lease"

                for key in [ "a"; "b" ] do
                    let! _ = outputOf (run [ "kv"; "put"; key; "1"; "--lease"; id ])
                    ()

                let! renewed = rows (run [ "lease"; "renew"; id; "-o"; "jsonl" ])
                Expect.equal renewed [ [ $$"""{"lease":"{{id}}","ttl_seconds":60,"left_seconds":60,"keys":[]}""" ] ] "its full time again"
                let! output = rows (run [ "lease"; "list"; id ])
                Expect.equal (List.last output) [ "keys a,b" ] "its keys"
                let! listing = rows (run [ "lease"; "list" ])
                Expect.equal listing [ [ id ] ] "the only lease"
                let! _ = outputOf (run [ "lease"; "revoke"; id ])
                let! afterRevoke = run [ "kv"; "get"; "a" ]
                Expect.equal afterRevoke.Code ExitCode.NotFound "the key is gone"

                let! previous = outputOf (run [ "kv"; "put"; "c"; "1"; "--ttl"; "2s" ])
                Expect.equal previous "revision 5\n" "two keys were written, and then deleted as one revision; etcd's tables begin at 1"
                let! getResult = run [ "kv"; "get"; "c" ]
                let mutable code = getResult.Code
                Expect.equal code ExitCode.Ok "it lasts for a while"

                while code = ExitCode.Ok do
                    let! getResult = run [ "kv"; "get"; "c" ]
                    code <- getResult.Code

                Expect.equal code ExitCode.NotFound "it has ended"
                let! long = outputOf (run [ "lease"; "grant"; "48h"; "--timeout"; "7d" ])
                Expect.stringContains long "ttl_seconds 172800" "a lease of more than a day"
                let! _ = outputOf (run [ "kv"; "put"; "d"; "1"; "--ttl"; "48h"; "--timeout"; "1m30s" ])

                for arguments, code, reason in
                    [ [ "lease"; "list"; id ], ExitCode.Failed, "there is no such lease; it may have expired or been revoked"
                      [ "lease"; "renew"; id ], ExitCode.Failed, "there is no such lease; it may have expired or been revoked"
                      [ "lease"; "revoke"; id ], ExitCode.Failed, "there is no such lease; it may have expired or been revoked"
                      [ "kv"; "put"; "a"; "1"; "--lease"; id ],
                      ExitCode.Failed,
                      "there is no such lease; it may have expired or been revoked"
                      [ "kv"; "put"; "a"; "1"; "--lease"; id; "--ttl"; "9s" ], ExitCode.Failed, "not both"
                      [ "kv"; "put"; "a"; "1"; "--ttl"; "9" ], ExitCode.Usage, "--ttl: \"9\" is not a duration"
                      [ "lease"; "list"; "x" ], ExitCode.Usage, "\"x\" is not a valid lease ID"
                      [ "lease"; "grant"; "9s"; "-t"; "none" ], ExitCode.Failed, "table not found: 'none'" ] do
                    let! result = run arguments
                    Expect.equal result.Code code $"%A{arguments}"
                    Expect.stringContains result.Errors reason $"%A{arguments}"
            }))

let private locks =
    taskCase "commands with the same lock run one after the other, and end with it" (fun () ->
        Needs.unix "sh"

        withNode (fun regatta ->
            task {
                let file = Path.GetTempFileName()
                // Each writes its number, and finds it there after a moment.
                let script number = $"echo {number} > {file}; sleep 0.1; test $(cat {file}) = {number}"
                let! results = Task.WhenAll [ for number in 1..5 -> regatta [] [ "lock"; "jobs"; "--"; "sh"; "-c"; script number ] ]

                Expect.equal
                    [ for result in results -> result.Code, result.Errors ]
                    [ for _ in 1..5 -> ExitCode.Ok, "" ]
                    "nobody else ran meanwhile"

                let! failed = regatta [] [ "lock"; "jobs"; "--"; "sh"; "-c"; "exit 7" ]
                Expect.equal failed.Code 7 "the command's exit code"
                let! missing = regatta [] [ "lock"; "jobs"; "/nowhere" ]
                Expect.equal missing.Code ExitCode.Failed "no such command"
                Expect.stringContains missing.Errors "/nowhere cannot be started" "it says so"

                File.Delete file

                let running =
                    regatta [] [ "lock"; "jobs"; "--ttl"; "3s"; "--"; "sh"; "-c"; $"echo $REGATTA_LOCK_REVISION > {file}; sleep 1000" ]

                while not (File.Exists file && FileInfo(file).Length > 0L) do
                    do! Task.Delay(10, CancellationToken.None)

                let! key = outputOf (regatta [] [ "kv"; "get"; "--prefix"; "jobs/"; "--keys-only"; "-o"; "simple" ])
                let! _ = outputOf (regatta [] [ "lease"; "revoke"; key.Trim().Split('/')[1] ])
                let! lost = running
                Expect.equal lost.Code ExitCode.Failed "the command was ended"
                Expect.stringContains lost.Errors "the lock jobs was lost" "it says so"
                File.Delete file
            }))

let all = testList "leases" [ leases; locks ]
