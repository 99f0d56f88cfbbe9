module Regatta.Server.Tests.CatalogueTests

open System
open System.IO
open System.Text
open Expecto
open Regatta.Server.Catalogue

let private golden (name: string) = File.ReadAllText(Path.Combine(__SOURCE_DIRECTORY__, "golden", name)).TrimEnd()
let private timestamp = DateTimeOffset(2026, 11, 23, 6, 30, 0, TimeSpan.Zero)
let private decode (text: string) = CatalogueRecordCodec.Decode<TableRecord>(ReadOnlySpan(Encoding.UTF8.GetBytes text))

let private refuses (text: string) (part: string) =
    let problem =
        try
            decode text |> ignore
            "nothing"
        with :? InvalidDataException as e ->
            e.Message

    Expect.stringContains problem part $"what is said of {text}"

let tests =
    testList
        "the catalogue's stored format"
        [ test "a table's record is the golden one" {
              let text = Encoding.UTF8.GetString(CatalogueRecordCodec.Encode(TableRecord(1, "default", timestamp, 0L)))
              Expect.equal text (golden "table-record.json") "the golden file"
          }

          test "a tombstone is the golden one" {
              let text = Encoding.UTF8.GetString(CatalogueRecordCodec.Encode(TombstoneRecord(1, "default", 10001L, timestamp)))
              Expect.equal text (golden "tombstone-record.json") "the golden file"
          }

          test "the golden record is read back" {
              Expect.equal (decode (golden "table-record.json")) (TableRecord(1, "default", timestamp, 0L)) "the same"
          }

          test "a record of an unknown format or without one is refused" {
              refuses ((golden "table-record.json").Replace("\"format\":1", "\"format\":2")) "format 2"
              refuses "{}" "cannot be read"
              refuses "" "cannot be read"
              refuses "\u0000\u0001" "cannot be read"
          }

          test "keys are unchanged" {
              let text (key: byte array) = Encoding.UTF8.GetString key
              Expect.equal (text (CatalogueKeys.TableKey "a.b")) "table/a.b" "a table's key"
              Expect.equal (text (CatalogueKeys.TombstoneKey 10042L)) "tombstone/10042" "a tombstone's key"
              Expect.equal (CatalogueKeys.ToGroupId 42L) 10042L "the group of the table that revision 42 made"
          } ]
