/// Random commands of etcd's API have the answers of the specification, and leave its records at every revision.
module Regatta.Storage.Tests.EtcdModelTests

open Expecto
open Regatta.Storage
open Regatta.Storage.Tests
open Regatta.Storage.Tests.KeyHistoryTests
open Regatta.Testing
open Regatta.Testing.Tables

let tests =
    testCase "commands of etcd's API do what the specification says, and all revisions can be read, restarts in between" (fun () ->
        use environment = Store.environment StorageOptions.Default

        Property.check "etcd's API" (Scale.pick 25 3_000) EtcdModel.scripts EtcdModel.shrink (fun steps ->
            use scratch = new TempDirectory()
            use table = new RestartingTable(scratch.PathOf "table", environment)
            EtcdModel.run (fun () -> table.Store) table.Apply table.Restart steps))
