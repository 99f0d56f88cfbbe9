/// The locations that a backup accepts.
module Regatta.Server.Tests.BackupLocationTests

open Expecto
open Regatta.Backups

let tests =
    testList
        "a backup location"
        [ for location in [ "backups"; "../backups"; "/var/backups"; "s3://bucket"; "s3://bucket/prefix" ] do
              testCase $"'{location}' is accepted" (fun () -> Expect.isNull (BackupStorageFactory.ValidateLocation location) "the problem")
          for location in [ ""; "s3://"; "s3:///prefix"; "https://bucket/prefix" ] do
              testCase $"'{location}' is refused" (fun () ->
                  let expected = $"must be a directory or s3://BUCKET/PREFIX, not \"{location}\""
                  Expect.equal (nonNull (BackupStorageFactory.ValidateLocation location)) expected "the problem")
          for location in [ "s3://bucket/../other"; "s3://bucket/./prefix"; "s3://../other" ] do
              testCase $"'{location}' is refused" (fun () ->
                  Expect.stringContains (nonNull (BackupStorageFactory.ValidateLocation location)) "without \".\" or" "the problem") ]
