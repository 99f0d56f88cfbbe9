/// The identity of a node, and of its data directory.
module Regatta.Storage.Tests.IdentityTests

open System
open System.Collections.Immutable
open System.IO
open Expecto
open Regatta.Core
open Regatta.Storage.DataDirectory

let private one, two = Guid(String('1', 32)), Guid(String('2', 32))
let private create role nodeId history store state = NodeIdentity(role, nodeId, history, store, state, ImmutableArray.Create one)
let private original () = create NodeRole.Leader 1L one one NodeState.Member

let private variants =
    [ "role", create NodeRole.Follower 1L one one NodeState.Member
      "node id", create NodeRole.Leader 2L one one NodeState.Member
      "history id", create NodeRole.Leader 1L two one NodeState.Member
      "store id", create NodeRole.Leader 1L one two NodeState.Member
      "state", create NodeRole.Leader 1L one one NodeState.Detaching
      "predecessor",
      NodeIdentity(NodeRole.Leader, 1L, one, one, NodeState.Member, ImmutableArray.Create one, PredecessorEpoch = Nullable(SiteEpoch())) ]

let tests =
    testList
        "identity"
        [ testCase "of two nodes is equal if all its parts are" (fun () -> Expect.isTrue (original().Equals(original ())) "equal")
          for part, variant in variants do
              testCase $"of two nodes differs if the {part} does" (fun () -> Expect.isFalse (original().Equals variant) "equal")
          testCase "of a directory is unknown, and not that of a copy, if its marker is missing or names no file" (fun () ->
              use scratch = new TempDirectory()
              Expect.isFalse (DirectoryCopyDetector.IsCopy scratch.Path) "no marker"
              // A file system without file identities leaves this marker.
              File.WriteAllText(scratch.PathOf "place", "\n\n")
              Expect.isFalse (DirectoryCopyDetector.IsCopy scratch.Path) "an empty marker") ]
