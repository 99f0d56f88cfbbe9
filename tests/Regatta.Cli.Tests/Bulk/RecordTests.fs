module RecordTests

open System
open System.Buffers
open System.Collections.Generic
open System.IO
open System.Threading
open Expecto
open FsCheck.FSharp
open Google.Protobuf
open Regatta.Cli.Bulk
open Regatta.Cli.Output
open Regatta.Protocol.Mvcc
open Regatta.Testing

let private parse (line: byte array) =
    let record = ImportLineParser ByteString.Empty

    match record.ParseOrGetError(ReadOnlySpan line) with
    | null -> Ok(record.Key.ToArray(), record.Value.ToArray())
    | error -> Error error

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

          testCase "whose value is JSON other than a string keeps that text exactly, unless it is not UTF-8" (fun () ->
              for json in [ """{ "price" : 9007199254740993, "key":["\u00e9 é}", null] }"""; "{}"; "[1,[2]]"; "1.50"; "true" ] do
                  for line in [ $$"""{"key":"a","value":{{json}}}"""; $$"""{"value": {{json}} ,"key":"a"}""" ] do
                      Expect.equal (parse (Bytes.ofText line)) (Ok(Bytes.ofText "a", Bytes.ofText json)) line

              let binary = Array.concat [ "{\"key\":\"a\",\"value\":[\""B; [| 0xFFuy |]; "\"]}"B ]
              Expect.equal (parse binary) (Error "value is not UTF-8; give its bytes as value_b64") "binary")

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
              expectError "must be numbers" """{"key":"a","value":"b","version":"1"}"""

              match parse (Array.concat [ Bytes.ofText "{\"key\":\""; [| 0xFFuy |]; Bytes.ofText "\",\"value\":\"\"}" ]) with
              | Error _ -> ()
              | Ok _ -> failtest "a key that is not UTF-8 was taken") ]

/// Hands out at most a few bytes at a time, so that lines end in the middle of a read.
type private ShortReadStream(bytes: byte array, piece: int) =
    inherit MemoryStream(bytes)

    override this.ReadAsync(buffer: Memory<byte>, token: CancellationToken) =
        base.ReadAsync(buffer.Slice(0, min piece buffer.Length), token)

let private readAll (reader: ImportRecordReader) =
    task {
        let parsedRecords = List<int64 * string * string>()
        let records = reader.ReadAsync(CancellationToken.None).GetAsyncEnumerator()
        let mutable go = true

        while go do
            let! hasNext = records.MoveNextAsync()
            go <- hasNext

            if hasNext then
                let record = records.Current
                parsedRecords.Add(record.Position, record.Key.ToStringUtf8(), record.Value.ToStringUtf8())

        do! records.DisposeAsync()
        return List.ofSeq parsedRecords
    }

let private record key = $"{{\"key\":\"{key}\",\"value\":\"v\"}}"

let private files =
    testList
        "A file of records"
        [ testCaseTask "is numbered from line 1, blank lines count, and the last line needs no line feed" (fun () ->
              task {
                  let text = String.concat "\n" [ "\uFEFF" + record "a"; ""; record "b" + "\r"; "  "; record "c" ]

                  for piece in [ 1; 7; 1000 ] do
                      let reader = ImportRecordReader(new ShortReadStream(Bytes.ofText text, piece), ByteString.Empty, 1L, false)
                      let! parsedRecords = readAll reader
                      Expect.equal parsedRecords [ 1L, "a", "v"; 3L, "b", "v"; 5L, "c", "v" ] $"in pieces of {piece}"
                      Expect.equal reader.BytesRead (int64 (Bytes.ofText text).Length) "all bytes count as read"
              })

          testCaseTask "ends at the first line that is not a record, and reports it" (fun () ->
              task {
                  let reader =
                      ImportRecordReader(
                          new MemoryStream(Bytes.ofText (String.concat "\n" [ record "a"; "x"; record "b" ])),
                          ByteString.Empty,
                          1L,
                          false
                      )

                  let! parsedRecords = readAll reader
                  Expect.equal parsedRecords [ 1L, "a", "v" ] "what comes before"
                  Expect.equal [ for error in reader.Errors -> error.Line ] [ 2L ] "the line"
              })

          testCaseTask "skips such lines if requested, and counts them" (fun () ->
              task {
                  let reader =
                      ImportRecordReader(
                          new MemoryStream(Bytes.ofText (String.concat "\n" [ "x"; record "a"; "y"; record "b" ])),
                          ByteString.Empty,
                          1L,
                          true
                      )

                  let! parsedRecords = readAll reader
                  Expect.equal parsedRecords [ 2L, "a", "v"; 4L, "b", "v" ] "the others"
                  Expect.equal reader.MalformedCount 2L "counted"
              })

          testCaseTask "can be read from a given line on" (fun () ->
              task {
                  let reader =
                      ImportRecordReader(
                          new MemoryStream(Bytes.ofText (String.concat "\n" [ "not read"; record "a"; record "b" ])),
                          ByteString.Empty,
                          2L,
                          false
                      )

                  let! parsedRecords = readAll reader
                  Expect.equal parsedRecords [ 2L, "a", "v"; 3L, "b", "v" ] "from line 2 on"
              }) ]

let private sort directory maxBytes (lines: byte array seq) =
    let input = new MemoryStream(lines |> Seq.collect (fun line -> [ line; [| 10uy |] ]) |> Array.concat)

    SortedImportRecords.ReadAndSortAsync(
        ImportRecordReader(input, ByteString.Empty, 1L, false),
        "feed",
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
        [ testCaseTask "have each key's last value, for any input order and memory limit" (fun () ->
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
              testCaseTask $"report {name}" (fun () ->
                  task {
                      try
                          use! _sorted = sort "/nowhere" 1000 ([ record "a"; line; record "b" ] |> List.map Bytes.ofText)
                          failtest "the input was accepted"
                      with :? Regatta.Cli.Running.CommandException as error ->
                          Expect.stringStarts error.Message expected "the error"
                  }) ]

let tests = testList "records" [ lines; files; sorting ]
