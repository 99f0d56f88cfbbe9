/// A caller can lose its identity while it waits for a lock.
module Regatta.Scenario.Tests.LockRightsTests

open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing.Sites

let private waiter =
    simulated "a waiter at a follower site whose token was deleted does not get the lock, and leaves the queue" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! root = leader.Run "access token create root" |> output
            let run (line: string) = leader.Run $"{line} --token={root}"
            do! runAll run [ "access grant root * admin"; "access grant app default read,write"; "kv put door/holder x" ]
            let! app = run "access token create app" |> output
            let! node = fleet.Follower leader
            let headers = Metadata()
            headers.Add("token", app)

            let waiting =
                Etcd.Lock.LockClient(node.Etcd).LockAsync(Etcd.LockRequest(Name = bytes "door"), headers, deadlineIn testTimeout)

            let queue () = run "kv get --prefix door/ --count-only"
            do! untilPrints "2" queue
            do! run "access token delete app" |> succeeds
            do! untilPrints "the token is unknown" (fun () -> node.Run $"kv get a --token={app}")
            do! run "kv del door/holder" |> succeeds
            do! waiting.ResponseAsync |> expectStatus StatusCode.Unauthenticated "the wait"
            let! remaining = queue ()
            Expect.equal (remaining.Output.Trim()) "0" "keys in the queue"
        })

let tests = testList "locks and rights" [ waiter ]
