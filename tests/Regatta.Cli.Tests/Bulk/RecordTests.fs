module RecordTests

open System
open System.Buffers
open System.IO
open System.Threading
open Expecto
open FsCheck.FSharp
open Google.Protobuf
open Regatta.Cli.Bulk
open Regatta.Cli.Bulk.Formats
open Regatta.Cli.Output
open Regatta.Protocol.Mvcc
open Regatta.Testing

let private parse (line: byte array) =
    match (RegattaRecordParser(ImportNotes()).Parse(ReadOnlySpan line, 1L)).Value with
    | record when isNull record.Error -> Ok(record.Key.ToArray(), record.Value.ToArray())
    | record -> Error(string record.Error)

let private dumpRecord withRevisions (key: byte array, value: byte array) =
    let buffer = ArrayBufferWriter<byte>()

    let pair =
        KeyValue(Key = ByteString.CopyFrom key, Value = ByteString.CopyFrom value, CreateRevision = 1L, ModRevision = 2L, Version = 3L)

    KeyValueJson.Write(buffer, pair, true, withRevisions)
    buffer.WrittenSpan.ToArray()

let private pairs = Gen.zip Bytes.trickyBytes Bytes.trickyBytes

let private shrinkPair (key, value) =
    Seq.append (Bytes.shrink key |> Seq.map (fun smaller -> smaller, value)) (Bytes.shrink value |> Seq.map (fun smaller -> key, smaller))

let private expectError (part: string) (line: string) =
    match parse (Bytes.ofText line) with
    | Ok _ -> failtestf "%s was taken" line
    | Error error -> Expect.stringContains error part line

let private lines =
    testList
        "A record"
        [ Property.test "that dump writes is read by load as the same bytes, on one line" 2000 pairs shrinkPair (fun pair ->
              for withRevisions in [ false; true ] do
                  let line = dumpRecord withRevisions pair
                  Expect.isFalse (Array.contains 10uy line) "a line feed within the line"
                  Expect.equal (parse line) (Ok pair) "reading back")

          testCase "may have its fields in any order, blanks, and either form for key and value" (fun () ->
              Expect.equal
                  (parse (Bytes.ofText """ { "value" : "b" , "key_b64" : "AP8=" } """))
                  (Ok([| 0uy; 255uy |], Bytes.ofText "b"))
                  "mixed"

              Expect.equal
                  (parse (Bytes.ofText """{"key":"\u0041\u00e9\ud83d\ude00","value":""}"""))
                  (Ok(Bytes.ofText "A\u00e9\U0001F600", [||]))
                  "escapes")

          testCase "whose value is JSON other than a string keeps that text exactly" (fun () ->
              for json in [ """{ "price" : 9007199254740993, "key":["\u00e9 é}", null] }"""; "{}"; "[1,[2]]"; "1.50"; "true" ] do
                  for line in [ $$"""{"key":"a","value":{{json}}}"""; $$"""{"value": {{json}} ,"key":"a"}""" ] do
                      Expect.equal (parse (Bytes.ofText line)) (Ok(Bytes.ofText "a", Bytes.ofText json)) line)

          testCase "that is invalid is refused with the reason" (fun () ->
              expectError "value is missing" """{"key":"a"}"""
              expectError "key is missing" """{"value":"a"}"""
              expectError "key is given twice" """{"key":"a","key":"b","value":""}"""
              expectError "key is given twice" """{"key":"a","key_b64":"Yg==","value":""}"""
              expectError "vlaue is not a field" """{"key":"a","vlaue":"b"}"""
              expectError "key is not a string" """{"key":1,"value":"a"}"""
              expectError "value is null" """{"key":"a","value":null}"""
              expectError "value is given twice" """{"key":"a","value":"b","value":{}}"""
              expectError "not JSON" """{"key":"a","value":{"b":}}"""
              expectError "not JSON" """{"key":"a","value":[1"""
              expectError "key_b64 is not" """{"key_b64":"?","value":""}"""
              expectError "key_b64 is not" """{"key_b64":7,"value":""}"""
              expectError "half a surrogate" """{"key":"\ud800","value":""}"""
              expectError "half a surrogate" """{"\ud800":1}"""
              expectError "not JSON" """{"key":"a","value":"b"} x"""
              expectError "not JSON" """{"key":"a","value":"b"}{"key":"c","value":"d"}"""
              expectError "not JSON" """{"key":"a","value":"b" """
              expectError "not JSON" "hello"
              expectError "a record is an object" "[]"
              expectError "a record is an object" "1"
              expectError "must be numbers" """{"key":"a","value":"b","version":"1"}""") ]

let private record key = $"{{\"key\":\"{key}\",\"value\":\"v\"}}"

let private sort directory maxBytes (lines: byte array seq) =
    let input = new MemoryStream(lines |> Seq.collect (fun line -> [ line; [| 10uy |] ]) |> Array.concat)

    SortedImportRecords.ReadAndSortAsync(
        ImportRecordReader(new ImportInput(input, "feed", ImportFormat.JsonLines, RecordColumns()), ByteString.Empty, 1L, false),
        directory,
        maxBytes,
        CancellationToken.None
    )

let private expectSorted maxBytes (pairs: (byte array * byte array) list) =
    task {
        let directory = Directory.CreateTempSubdirectory "regatta-sort-"

        try
            use! sorted = sort directory.FullName maxBytes (pairs |> List.map (dumpRecord false))
            let hex (bytes: byte array) = Convert.ToHexString bytes
            let expected = pairs |> List.mapi (fun index (key, value) -> hex key, (hex value, int64 index + 1L)) |> Map |> Map.toList

            for pass in 1..2 do
                let parsedRecords =
                    [ for record in sorted.Read() -> hex (record.Key.ToArray()), (hex (record.Value.ToArray()), record.InputLine) ]

                Expect.isTrue (parsedRecords = expected) $"pass {pass} with {maxBytes} bytes, seed {Seed.current}"

            Expect.isGreaterThanOrEqual sorted.KeyCountUpperBound (int64 expected.Length) "the bound on the keys"
            if not (OperatingSystem.IsWindows()) then Expect.isEmpty (directory.GetFiles()) "files that a kill would leave"
        finally
            directory.Delete true
    }

let private sorting =
    testList
        "Sorted records"
        [ taskCase "have each key's last value, for any input order and memory limit" (fun () ->
              task {
                  let random = Random(int Seed.current)
                  let bytes count = random.GetItems([| 0uy; 0uy; 0uy; 97uy; 255uy |], count)
                  let pairs = [ for i in 1..3000 -> bytes (random.Next(1, 12)), bytes (if i % 1400 = 0 then 300_000 else random.Next 200) ]
                  let ascending = pairs |> List.sortBy (fst >> Convert.ToHexString)
                  let prefixed = [ for key, value in pairs -> Array.append "common/prefix"B key, value ]

                  for input in [ []; pairs; ascending; List.distinctBy fst ascending; List.rev ascending; prefixed ] do
                      for maxBytes in [ 2000; 1_000_000; 4_000_000 ] do
                          do! expectSorted maxBytes input
              })

          for name, line, expected in
              [ "a malformed line", "{", "feed, line 2: this is not JSON"
                "an empty key", record "", "feed, line 2: the key is empty"
                "an unusable temporary directory", record (String('k', 200_000)), "cannot write a temporary file in /nowhere" ] do
              taskCase $"report {name}" (fun () ->
                  task {
                      try
                          use! _sorted = sort "/nowhere" 1000 ([ record "a"; line; record "b" ] |> List.map Bytes.ofText)
                          failtest "the input was accepted"
                      with :? Regatta.Cli.Running.CommandException as error ->
                          Expect.stringStarts error.Message expected "the error"
                  }) ]

let tests = testList "records" [ lines; sorting ]
