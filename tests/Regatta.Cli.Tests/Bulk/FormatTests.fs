/// The formats of `import`, as people and other programs save them.
module FormatTests

open System
open System.IO
open System.IO.Compression
open System.Linq
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Cli.Bulk
open Regatta.Cli.Bulk.Formats

/// Hands out at most a few bytes at a time, so that records and characters end in the middle of a read.
type private ShortReadStream(bytes: byte array, piece: int) =
    inherit MemoryStream(bytes)

    override _.ReadAsync(buffer: Memory<byte>, token: CancellationToken) = base.ReadAsync(buffer.Slice(0, min piece buffer.Length), token)

/// Begins with these bytes, and then repeats one for ever.
type private EndlessStream(start: byte array, filler: byte) =
    inherit MemoryStream(start)

    override _.ReadAsync(buffer: Memory<byte>, _: CancellationToken) =
        match base.Read buffer.Span with
        | 0 ->
            buffer.Span.Fill filler
            ValueTask<int> buffer.Length
        | count -> ValueTask<int> count

[<NoComparison>]
type private Reading = { Format: string; Columns: RecordColumns; From: int64; Continues: bool }

type private Outcome = { Records: (int64 * string * string) list; Errors: string list; Notes: string list }

let private named format = { Format = format; Columns = RecordColumns(); From = 1L; Continues = false }
let private jsonl = named "jsonl"
let private csv = named "csv"
let private json = named "json"
let private etcd = named "etcd"
let private consul = named "consul"

let private readStream (reading: Reading) (source: Stream) =
    use input =
        new ImportInput(source, "f", ImportFormat.All |> Array.find (fun format -> format.Name = reading.Format), reading.Columns)

    let reader = ImportRecordReader(input, ByteString.Empty, reading.From, reading.Continues)
    let copy (record: ImportRecord) = record.InputLine, Bytes.toText (record.Key.ToArray()), Bytes.toText (record.Value.ToArray())
    let records = reader.ReadAsync(CancellationToken.None).Select(Func<_, _> copy).ToListAsync().AsTask() |> Workspace.wait

    { Records = List.ofSeq records
      Errors = [ for error in reader.Errors -> if error.EndsInput then error.Message else $"{input.Locate error.Line}: {error.Message}" ]
      Notes = List.ofSeq (input.Notes.Describe()) }

let private readBytes reading (bytes: byte array) = readStream reading (new MemoryStream(bytes))
let private read reading (text: string) = readBytes reading (Bytes.ofText text)
let private pairs (outcome: Outcome) = [ for _, key, value in outcome.Records -> key, value ]

let private expectPairs expected reading (text: string) =
    let outcome = read reading text
    Expect.equal (pairs outcome, outcome.Errors) (expected, []) text

let private expectError (expected: string) (outcome: Outcome) = Expect.stringStarts (List.exactlyOne outcome.Errors) expected "the error"

let private gzip (bytes: byte array) =
    use packed = new MemoryStream()
    using (new GZipStream(packed, CompressionLevel.Fastest, true)) (fun stream -> stream.Write bytes)
    packed.ToArray()

let private record key = $$"""{"key":"{{key}}","value":"v"}"""
let private teas = [ "tea", "3"; "größe 🍵", "0,50" ]

let private samples =
    [ jsonl, "{\"key\":\"tea\",\"value\":3}\n{\"key\":\"größe 🍵\",\"value\":\"0,50\"}\n"
      csv, "key,value\ntea,3\ngröße 🍵,\"0,50\"\n"
      json, "[\n {\"key\": \"tea\", \"value\": \"3\"},\n {\n  \"key\": \"größe 🍵\",\n  \"value\": \"0,50\"\n }\n]\n"
      consul, "[\n\t{\"key\":\"tea\",\"flags\":0,\"value\":\"Mw==\"},\n\t{\"key\":\"größe 🍵\",\"flags\":0,\"value\":\"MCw1MA==\"}\n]\n"
      etcd,
      """{"header":{"cluster_id":14841639068965178418,"revision":3},"kvs":[{"key":"dGVh","mod_revision":2,"value":"Mw=="},"""
      + """{"key":"Z3LDtsOfZSDwn421","create_revision":3,"mod_revision":3,"version":1,"value":"MCw1MA=="}],"count":2}"""
      + "\n" ]

let private everyFormat =
    [ for reading, text in samples do
          testCase $"{reading.Format} gives the same records in any Unicode encoding, with any line ends, and gzipped" (fun () ->
              for encoding in [ UTF8Encoding false :> Encoding; Encoding.UTF8; Encoding.Unicode; Encoding.BigEndianUnicode ] do
                  for lines in [ text; text.TrimEnd(); text.ReplaceLineEndings "\r\n"; text.ReplaceLineEndings "\r"; $"\n{text}\n\n" ] do
                      let bytes = Array.append (encoding.GetPreamble()) (encoding.GetBytes lines)

                      for file in [ bytes; gzip bytes; Array.append (gzip bytes[..9]) (gzip bytes[10..]) ] do
                          for piece in [ 1; 7; 1000 ] do
                              let outcome = readStream reading (new ShortReadStream(file, piece))
                              Expect.equal (pairs outcome, outcome.Errors) (teas, []) $"{encoding.WebName}, pieces of {piece}: {lines}")

          testCase $"{reading.Format} is refused if its gzip file is cut anywhere, or is damaged" (fun () ->
              let packed = gzip (Bytes.ofText text)

              for length in 2 .. packed.Length - 1 do
                  readBytes reading packed[.. length - 1] |> expectError "f is a gzip file that ends early"

              packed[packed.Length - 6] <- ~~~packed[packed.Length - 6]
              readBytes reading packed |> expectError "f is a damaged gzip file")

          testCase $"{reading.Format} is refused as any other format" (fun () ->
              // A sequence of records is also valid as `json`.
              for other, _ in samples |> List.filter (fun (other, _) -> other <> reading && (reading, other) <> (jsonl, json)) do
                  let outcome = read other text
                  Expect.equal (outcome.Records, outcome.Errors.Length) ([], 1) other.Format) ]

let private encodings =
    [ testCase "Windows-1252 is refused with its line, also far into a file and after a byte order mark" (fun () ->
          for start in [ [||]; Encoding.UTF8.GetPreamble() ] do
              for count in [ 1; 20_000 ] do
                  let lines = Bytes.ofText (String.replicate count (record "é" + "\n"))

                  let outcome =
                      readBytes { jsonl with Continues = true } (Array.concat [ start; lines; Encoding.Latin1.GetBytes(record "é") ])

                  outcome |> expectError $"f, line {count + 1}: this is not UTF-8"
                  Expect.all outcome.Records (fun (_, key, _) -> key = "é") "the records before it")

      testCase "UTF-16 without a byte order mark is refused" (fun () ->
          readBytes csv (Encoding.Unicode.GetBytes "key,value\na,1") |> expectError "f has NUL characters") ]

let private jsonLines =
    [ testCase "JSON lines are numbered from 1, and blank lines count" (fun () ->
          let text = String.concat "\n" [ record "a"; ""; "\uFEFF" + record "b" + "\r"; "  "; record "c" ]

          for piece in [ 1; 1000 ] do
              let outcome = readStream jsonl (new ShortReadStream(Bytes.ofText text, piece))
              Expect.equal outcome.Records [ 1L, "a", "v"; 3L, "b", "v"; 5L, "c", "v" ] $"in pieces of {piece}")

      testCase "a malformed line ends the input, unless it is skipped or lies before the start" (fun () ->
          let text = String.concat "\n" [ record "a"; "x"; record "b" ]
          let summarize outcome = List.map fst (pairs outcome), outcome.Errors
          let error = "f, line 2: this is not JSON: syntax error at column 1"
          Expect.equal (summarize (read jsonl text)) ([ "a" ], [ error ]) "by default"
          Expect.equal (summarize (read { jsonl with Continues = true } text)) ([ "a"; "b" ], [ error ]) "with --continue"
          Expect.equal (summarize (read { jsonl with From = 3L } text)) ([ "b" ], []) "with --from-line") ]

let private spreadsheets =
    [ testCase "CSV gives the same records with other separators, letter case, titles, blank rows and empty columns" (fun () ->
          for text in
              [ "key;value\ntea;3\ngröße 🍵;0,50"
                "key\tvalue\ntea\t3\ngröße 🍵\t0,50"
                "sep=;\nkey;value\ntea;3\ngröße 🍵;0,50"
                "Prices, 2027\n;\nKEY;Value \ntea;3\n;\n \ngröße 🍵;0,50\n;\n"
                "\"Prices, 2027\",,,\n,,,\n,value,key,\n,3,tea,\n,\"0,50\",\"größe 🍵\",\n"
                "key, value\ntea, 3\ngröße 🍵, \"0,50\"" ] do
              expectPairs teas csv text

          Expect.equal (read csv "Prices\nkey,value").Notes [ "ignoring 1 title row above the header" ] "the warning"
          Expect.stringStarts (read csv "key,value\ntea,3\nTotal,3").Notes.Head "line 3 looks like a total" "the warning")

      testCase "CSV cells stay text, and several become a JSON object unless one is named" (fun () ->
          let text = "sku,price,note\n007,1.50e3,\" a \"\"b\"\"\nc\"\n=1+1,true,"
          let by key value = { csv with Columns = RecordColumns(key, value) }

          expectPairs
              [ "007", """{"price":"1.50e3","note":" a \"b\"\nc"}"""; "=1+1", """{"price":"true","note":""}""" ]
              (by "sku" null)
              text

          Expect.equal (read (by "SKU" "note") text).Records [ 2L, "007", " a \"b\"\nc"; 4L, "=1+1", "" ] "one column")

      for text, error in
          [ "", "line 1: there is no header"
            "tea,3\ncoffee,4", "line 1: the header has no column key, only tea, 3; name one with --key-column"
            "\nsku;price\ntea;3,5", "line 2: the header has no column key, only sku, price"
            "key,a,A\n", "line 1: the header has the column A twice"
            "key,value\n\ntea,3,5", "line 3: cell 3 has no name in the header"
            "key,value\ntea", "line 2: the row has no cell for the column value"
            "key,value\n,3", "line 2: the key is empty"
            "key,value\ntea ,3", "line 2: the key begins or ends with a space"
            "key,value\n\uFEFFkey,value", "line 2: this row repeats the header"
            "key,value\nnail,5\" long\ntea,3", "line 2: a quote is in the middle of a cell"
            "key;value\n1,23457E+11;3", "line 2: the key is a number that a spreadsheet has rounded"
            "key,value\na,\"open\nb,2\nc,\"x\"\nd,4\n", "line 2: a quote is never closed, so its cell takes in the following lines"
            "key,value\ntea,\"3\ncoffee,4\n", "line 2: a quote is never closed" ] do
          testCase $"CSV is refused with its cause: {error}" (fun () ->
              let outcome = read csv text
              outcome |> expectError $"f, {error}"
              Expect.isEmpty outcome.Records "records") ]

let private documents =
    [ testCase "JSON objects are keyed by a named field, and keep their other fields exactly" (fun () ->
          let text = """[{"name":"t\u00e9", "id": 17, "price": 1.50, "tags":[1, 2]}]"""
          let by value = { json with Columns = RecordColumns("id", value) }
          expectPairs [ "17", """{"name":"t\u00e9","price":1.50,"tags":[1, 2]}""" ] (by null) text
          expectPairs [ "17", "té" ] (by "name") text

          read (by "cost") text
          |> expectError "f, record 1: in line 1: value is missing; a record is an object with the fields id and cost")

      testCase "a JSON document that is empty, cut short or has a bad record is refused with the place" (fun () ->
          let first = record "a"
          read json " \n" |> expectError "f, line "
          read json $"[\n{first},\n" |> expectError "f, line 3: this is not JSON: unexpected end"
          read json $"[\n{first}" |> expectError "f, line 2: this is not JSON: unexpected end"
          read json $"[\n{first},\n\n7]" |> expectError "f, record 2: in line 4: a record is an object"
          read json """{"revision":7,"key":"a"}""" |> expectError "f, line 1: key is not a field of a listing")

      testCase "etcd's records are read on their own, and never as their base64 text" (fun () ->
          let line = """{"key":"YXBwL2NvbG9y","create_revision":2,"mod_revision":2,"version":1,"value":"Ymx1ZQ=="}"""
          expectPairs [ "app/color", "blue" ] etcd line
          read jsonl line |> expectError "f, line 1: this looks like a record of etcd"
          read etcd """{"key":"user","value":"true"}""" |> expectError "f, record 1: in line 1: the revisions are missing"
          expectPairs [ "user", "true" ] jsonl """{"key":"user","value":"true","create_revision":2,"mod_revision":2,"version":1}""")

      testCase "what a dump has that a key here cannot keep is reported" (fun () ->
          let dump = """{"kvs":[{"key":"YQ==","version":1},{"key":"Yg==","version":1,"value":"MQ==","lease":7}],"more":true}"""
          expectPairs [ "a", "" ] etcd dump
          let notes = (read etcd dump).Notes @ (read consul """[{"key":"a","flags":5,"value":""}]""").Notes

          for note, part in List.zip notes [ "1 key with a lease"; "--keys-only"; "--limit"; "flags of 1 key" ] do
              Expect.stringContains note part "a warning") ]

let private limits =
    [ for reading, start, error in
          [ jsonl, "{\"key\":\"", "f, line 1: the line is longer than 64 MiB"
            json, "[{\"key\":\"", "f, record 1: it is larger than 64 MiB"
            csv, "key,value\n\na,\"", "f, line 3: the row is longer than 8 MiB" ] do
          testCase $"an endless record of {reading.Format} is refused" (fun () ->
              readStream reading (new EndlessStream(Bytes.ofText start, byte 'x')) |> expectError error)

      testCase "endless nesting is refused" (fun () ->
          readStream json (new EndlessStream([||], byte '[')) |> expectError "f, line 1: this is not JSON: nesting too deep") ]

let tests = testList "import formats" (everyFormat @ encodings @ jsonLines @ spreadsheets @ documents @ limits)
