/// Session tokens: merging is the least upper bound, and the text says exactly what it was made of.
module SessionTokens

open System
open Expecto
open FsCheck.FSharp
open Regatta.Protocol.Sessions
open Regatta.Testing

let private histories = [| for n in 1..3 -> Guid(Array.init 16 (fun at -> byte (n * (at + 3)))) |]
let private names = [| "t"; "catalogue"; "a table with a long name"; "" |]
let private bytes (name: string) = Text.Encoding.UTF8.GetBytes name

/// What one call has noted: the table's name, and what was seen of it.
type private Seen = string * SeenTable

let private numbers =
    Gen.frequency [ 3, Gen.choose64 (0L, 3L); 1, Gen.elements [ 127L; 128L; 1L <<< 35; Int64.MaxValue - 1L; Int64.MaxValue ] ]

let private seen: FsCheck.Gen<Seen> =
    Gen.map3
        (fun name history (number, revision) -> name, SeenTable(history, number, revision))
        (Gen.elements names)
        (Gen.elements histories)
        (Gen.zip numbers numbers)

let private tokenOf (calls: Seen list) =
    (SessionToken.Empty, calls)
    ||> List.fold (fun token (name, table) ->
        let table = table
        token.With(ReadOnlySpan(bytes name), &table))

let private parse (text: string) =
    match SessionToken.TryParse text with
    | true, NonNull token, _ -> Ok token
    | _, _, problem -> Error $"{problem}"

let private text (token: SessionToken) = token.ToString()
let private sessions = Gen.listOf seen
let private shrinkCalls (calls: 'call list) = seq { for at in 0 .. calls.Length - 1 -> List.removeAt at calls }

let private shrinkPair (first, other) =
    Seq.append (shrinkCalls first |> Seq.map (fun first -> first, other)) (shrinkCalls other |> Seq.map (fun other -> first, other))

/// The latest (number, revision) of each history and name, which is what a token is.
let private expectedEntries (calls: Seen list) =
    let rank (number, revision) = if revision >= SeenTable.LowestBreak then 1, revision, number else 0, number, revision

    calls
    |> List.groupBy (fun (name, table) -> table.History, name)
    |> List.map (fun (key, all) -> key, all |> List.map (fun (_, table) -> table.Number, table.Revision) |> List.maxBy rank)
    |> Map.ofList

/// Of numbers from 0 to 2^63-1.
let private varint (value: int64) =
    let rec go (left: int64) = if left > 0x7FL then byte (left &&& 0x7FL ||| 0x80L) :: go (left >>> 7) else [ byte left ]

    go value

/// A token's text, made by the documents.
let private referenceToken (histories: (Guid * (string * int64 * int64) list) list) =
    let table (name, number, revision) =
        Array.concat [ IO.Hashing.XxHash3.Hash(bytes name); Array.ofList (varint number); Array.ofList (varint revision) ]

    let history (id: Guid, tables) =
        Array.concat [ id.ToByteArray true; Array.ofList (varint (int64 (List.length tables))); tables |> List.map table |> Array.concat ]

    Array.append [| 1uy |] (histories |> List.map history |> Array.concat)

let private encoded (token: byte array) = Buffers.Text.Base64Url.EncodeToString token

/// Of sixty tables of one history, of 738 bytes and so many more, up to sixty.
let private sixtyTables more = [ for number in 1..60 -> $"table-{number}", (if number <= more then 1L <<< 14 else 128L), 128L ]

/// Of 768 bytes, which are 1,024 characters: no longer one is read.
let private longestToken =
    let tables = sixtyTables 30
    // A token's tables are in the order of their hashes.
    let hash (name, _, _) = IO.Hashing.XxHash3.HashToUInt64(bytes name)
    referenceToken [ histories[0], List.sortBy hash tables ]

let private exact =
    [ testCase "are refused above 1,024 characters" (fun () ->
          Expect.equal (encoded longestToken).Length SessionToken.MaxLength "the longest"
          Expect.isOk (parse (encoded longestToken)) "is read"
          Expect.equal (parse (encoded longestToken) |> Result.map text) (Ok(encoded longestToken)) "and written as it was"

          Expect.equal
              (parse (encoded longestToken + "AAAA"))
              (Error "it has 1028 characters, and a token has at most 1024")
              "a longer one")

      testCase "know exactly whether another table fits" (fun () ->
          let mutable token = SessionToken.Empty
          let random = Random Seed.current

          for number in 1..45 do
              let history = histories[number % 3]
              let value = random.GetItems([| 0L; 127L; 128L; 1L <<< 14; Int64.MaxValue |], 2)
              let seen = SeenTable(history, value[0], value[1])
              let before = token
              token <- token.With(ReadOnlySpan(bytes $"table-{number}"), &seen)
              let length = (text token).Length * 3 / 4
              Expect.equal (parse (text token) |> Result.map text) (Ok(text token)) "read"

              Expect.equal
                  (token.HasRoomFor(history, ReadOnlySpan(bytes $"table-{number}")))
                  (length + 36 <= 768)
                  $"for the greatest numbers and a new epoch of a table that is in it, at {length} bytes"

              Expect.equal
                  (token.HasRoomFor(history, ReadOnlySpan(bytes "another")))
                  (length + 69 <= 768)
                  $"for another table, at {length} bytes"

              Expect.isGreaterThan (text token).Length (text before).Length "it grows")

      testCase "know it at every length near the limit" (fun () ->
          for more in 0..30 do
              let tables = sixtyTables more |> List.truncate 58
              let token = tokenOf [ for name, number, revision in tables -> name, SeenTable(histories[0], number, revision) ]
              let room = 768 - (714 + more)
              Expect.equal (token.HasRoomFor(histories[0], ReadOnlySpan(bytes "table-1"))) (room >= 36) $"with {room} bytes left")

      testCase "are empty at the start of a session" (fun () ->
          Expect.equal (parse "" |> Result.map _.Count) (Ok 0) "the tables of an empty text"
          Expect.equal (text SessionToken.Empty) "" "the text of the empty token")

      testCase "are sent as their text under regatta-session" (fun () ->
          let token = tokenOf [ "t", SeenTable(histories[0], 3L, 9L) ]
          Expect.equal (token.Entry.Key, token.Entry.Value) ("regatta-session", text token) "the metadata")

      testCase "prefer the later incarnation below the lowest history break, and the higher revision from it on" (fun () ->
          let recreated = SeenTable(histories[0], 4L, 1L)

          for revision, isKept in [ SeenTable.LowestBreak - 1L, false; SeenTable.LowestBreak, true ] do
              let earlier = SeenTable(histories[0], 3L, revision)
              let found = (tokenOf [ "t", earlier; "t", recreated ]).Find(histories[0], ReadOnlySpan(bytes "t"))
              Expect.equal found.Value (if isKept then earlier else recreated) $"at revision {revision}")

      testCase "are unchanged by revisions that they have already" (fun () ->
          let seen = SeenTable(histories[0], 3L, 9L)
          let earlier = SeenTable(histories[0], 3L, 8L)
          let token = tokenOf [ "t", seen ]
          Expect.isTrue (obj.ReferenceEquals(token, token.With(ReadOnlySpan(bytes "t"), &seen))) "the same again"
          Expect.isTrue (obj.ReferenceEquals(token, token.With(ReadOnlySpan(bytes "t"), &earlier))) "something earlier"
          Expect.isTrue (obj.ReferenceEquals(token, token.Merge SessionToken.Empty)) "merged with one that begins"
          Expect.isTrue (obj.ReferenceEquals(token, SessionToken.Empty.Merge token)) "and the other way round"
          Expect.isTrue (obj.ReferenceEquals(token.Entry, token.Entry)) "as metadata")

      testCase "distinguish histories by table" (fun () ->
          let other (token: SessionToken) = Option.ofNullable (token.OtherHistory(histories[0], ReadOnlySpan(bytes "t")))
          let inFirst, inSecond = SeenTable(histories[0], 1L, 1L), SeenTable(histories[1], 1L, 1L)
          Expect.equal (other (tokenOf [ "t", inFirst; "catalogue", inSecond ])) None "another table's"
          Expect.equal (other (tokenOf [ "t", inFirst; "t", inSecond ])) (Some histories[1]) "its own"
          Expect.equal (other (tokenOf [ "t", inFirst ])) None "the one asked for")

      testCase "that are truncated or invalid are refused" (fun () ->
          let valid = referenceToken [ histories[0], [ "t", 300L, 128L ] ]
          Expect.isOk (parse (encoded valid)) "as it was"
          let wasCut = Error "it was truncated or changed"

          for length in 2 .. valid.Length - 1 do
              Expect.equal (parse (encoded (Array.truncate length valid)) |> Result.map text) wasCut $"{length} bytes of it"

          Expect.equal (parse (encoded (referenceToken [ histories[0], [] ])) |> Result.map text) wasCut "a history without tables"
          let repeated = referenceToken [ histories[0], [ "t", 1L, 1L; "t", 1L, 2L ] ]
          Expect.equal (parse (encoded repeated) |> Result.map text) wasCut "the same table twice"

          let numbered (number: byte list) = Array.concat [ Array.truncate 26 valid; Array.ofList number; [| 1uy |] ]

          Expect.isOk (parse (encoded (numbered [ yield! List.replicate 8 0xFFuy; 0x7Fuy ]))) "a number of nine bytes"
          Expect.equal (parse (encoded (numbered [ yield! List.replicate 9 0xFFuy; 0x01uy ])) |> Result.map text) wasCut "one of ten"
          Expect.equal (parse "A" |> Result.map text) (Error "it is not base64url") "half a byte"
          Expect.equal (parse "!" |> Result.map text) (Error "it is not base64url") "another letter"
          Expect.equal (parse "Ag" |> Result.map text) (Error "its version is 2, and this node reads version 1") "another version") ]

let private general =
    testList
        "session tokens"
        [ Property.test "have the latest revision of each table, also after parsing" 2000 sessions shrinkCalls (fun calls ->
              let token = tokenOf calls
              let read = parse (text token) |> Result.defaultWith failtest

              for history in histories do
                  for name in names do
                      let expected =
                          expectedEntries calls
                          |> Map.tryFind (history, name)
                          |> Option.map (fun (number, revision) -> SeenTable(history, number, revision))

                      Expect.equal (Option.ofNullable (token.Find(history, ReadOnlySpan(bytes name)))) expected "the token"
                      Expect.equal (Option.ofNullable (read.Find(history, ReadOnlySpan(bytes name)))) expected "its text"

              Expect.equal (text read) (text token) "one text for one meaning")

          Property.test
              "cover both after merging, in any order and number"
              2000
              (Gen.zip sessions sessions)
              shrinkPair
              (fun (first, other) ->
                  let a, b = tokenOf first, tokenOf other
                  let merged = text (a.Merge b)
                  Expect.equal merged (text (tokenOf (first @ other))) "both"
                  Expect.equal merged (text (b.Merge a)) "the other way round"
                  Expect.equal merged (text (a.Merge(b).Merge(a).Merge(b))) "again")

          Property.test
              "with random changes are refused or parsed as another token, without other errors"
              2000
              (Gen.zip sessions (Gen.zip (Gen.choose (0, 2000)) (Gen.choose (0, 3))))
              (fun _ -> Seq.empty)
              (fun (calls, (position, kind)) ->
                  let valid = text (tokenOf calls)
                  let at = position % (valid.Length + 1)

                  let changed =
                      match kind with
                      | 0 -> valid.Substring(0, at)
                      | 1 -> valid.Insert(at, "A")
                      | 2 when at < valid.Length -> valid.Remove(at, 1).Insert(at, "z")
                      | _ -> valid.Insert(at, "\u00e9")

                  match parse changed with
                  | Ok token -> Expect.isTrue (text token = "" || (parse (text token) |> Result.isOk)) "a token"
                  | Error problem -> Expect.isNotEmpty problem "says why")

          testCase "have room for fifty tables within 1,024 characters, and report when they are full" (fun () ->
              let mutable token = SessionToken.Empty
              let mutable tables = 0

              while token.HasRoomFor(histories[0], ReadOnlySpan(bytes $"table-{tables}")) do
                  let seen = SeenTable(histories[0], 1000L + int64 tables, 1_000_000L)
                  token <- token.With(ReadOnlySpan(bytes $"table-{tables}"), &seen)
                  tables <- tables + 1

              Expect.isGreaterThanOrEqual tables 50 "tables"
              // One of them may grow to anything.
              let greatest = SeenTable(histories[0], Int64.MaxValue, Int64.MaxValue)
              Expect.isTrue (token.HasRoomFor(histories[0], ReadOnlySpan(bytes "table-0"))) "a table that is in it"
              let token = token.With(ReadOnlySpan(bytes "table-0"), &greatest)
              Expect.isLessThanOrEqual (text token).Length SessionToken.MaxLength "its text"
              Expect.isOk (parse (text token)) "is read")

          testCase "replace the entry of a deleted table without changing the others" (fun () ->
              let token =
                  tokenOf
                      [ "t", SeenTable(histories[0], 5L, 9L)
                        "t", SeenTable(histories[1], 2L, 3L)
                        "catalogue", SeenTable(histories[0], 0L, 7L) ]

              let replacement = SeenTable(histories[2], 1L, 0L)
              let token = token.Instead(ReadOnlySpan(bytes "t"), &replacement)

              Expect.equal
                  (text token)
                  (text (tokenOf [ "t", replacement; "catalogue", SeenTable(histories[0], 0L, 7L) ]))
                  "the others stay"

              Expect.equal
                  (Option.ofNullable (token.OtherHistory(histories[0], ReadOnlySpan(bytes "t"))))
                  (Some histories[2])
                  "known as another history")

          testCase "are base64url of documented bytes" (fun () ->
              let token = tokenOf [ "t", SeenTable(Guid "00112233-4455-6677-8899-aabbccddeeff", 3L, 300L) ]

              let expected =
                  Array.concat
                      [ [| 1uy |]
                        Convert.FromHexString "00112233445566778899aabbccddeeff"
                        [| 1uy |]
                        IO.Hashing.XxHash3.Hash(bytes "t")
                        [| 3uy; 0xACuy; 2uy |] ]

              Expect.equal (text token) (Buffers.Text.Base64Url.EncodeToString expected) "the text") ]

let private inEpoch (epoch: int64) (revision: int64) = SeenTable(histories[0], 3L, revision, Epoch = epoch)
let private entryOf (name: string) (token: SessionToken) = Option.ofNullable (token.Find(histories[0], ReadOnlySpan(bytes name)))
let private reparsed (text: string) = parse text |> Result.defaultWith failtest

/// An epoch marker, as `referenceToken` would write a table.
let private marker (epoch: int64) = Array.concat [ BitConverter.GetBytes epoch |> Array.rev; [| 0uy |]; Array.ofList (varint epoch) ]

let private epochs =
    [ testCase "keep the epoch of each table" (fun () ->
          let calls = [ "a", inEpoch 0L 5L; "b", inEpoch 70_000L 6L; "c", inEpoch 900_000L 7L; "d", inEpoch 70_000L 8L ]
          let read = reparsed (text (tokenOf calls))
          Expect.equal [ for name, _ in calls -> entryOf name read ] [ for _, table in calls -> Some table ] "the entries"
          Expect.equal read.Count calls.Length "the markers are no tables")

      testCase "have one marker for the tables of an epoch" (fun () ->
          // The version, the history id and the count take 18 bytes.
          let plain = Buffers.Text.Base64Url.DecodeFromChars((text (tokenOf [ "a", inEpoch 0L 5L; "b", inEpoch 0L 6L ])).AsSpan())
          let marked = Array.concat [ plain[..16]; [| 3uy |]; marker 70_000L; plain[18..] ]
          Expect.equal (text (tokenOf [ "a", inEpoch 70_000L 5L; "b", inEpoch 70_000L 6L ])) (encoded marked) "the text")

      testCase "know the latest epoch of each history" (fun () ->
          let elsewhere = SeenTable(histories[1], 3L, 5L, Epoch = 70_000L)
          let token = reparsed (text (tokenOf [ "a", inEpoch 900_000L 5L; "b", inEpoch 70_000L 6L; "a", elsewhere ]))
          Expect.equal (Array.map token.FindLatestEpoch histories) [| 900_000L; 70_000L; 0L |] "the epochs")

      testCase "give no epoch to a table that the client has not seen" (fun () ->
          let plain = referenceToken [ histories[0], [ "t", SeenTable.NoIncarnation, 5L ] ]
          let read = reparsed (encoded (Array.concat [ plain[..16]; [| 2uy |]; marker 70_000L; plain[18..] ]))
          Expect.equal (entryOf "t" read) (Some(SeenTable(histories[0], SeenTable.NoIncarnation, 5L))) "the entry")

      testCase "prefer the later epoch to the higher revision, and remember that the other history was lost" (fun () ->
          let lost, kept = inEpoch 0L 900_000_000L, inEpoch 70_000L 200_000_000L

          for first, second in [ lost, kept; kept, lost ] do
              let joined = reparsed (text ((tokenOf [ "t", first ]).Join(tokenOf [ "t", second ])))
              Expect.equal (entryOf "t" joined) (Some kept) "the entry"
              Expect.equal (joined.FindLowest(histories[0], ReadOnlySpan(bytes "t"))) (Nullable 0L) "the lowest revision") ]

let private lowestOf (token: SessionToken) = Option.ofNullable (token.FindLowest(histories[0], ReadOnlySpan(bytes "t")))

/// Joins one token for each entry of the table "t".
let private joinAll (entries: SeenTable list) =
    let tokens = [ for entry in entries -> tokenOf [ "t", entry ] ]
    reparsed (text (tokens |> List.reduce (fun joined token -> joined.Join token)))

let private joins =
    let afterBreak = SeenTable.LowestBreak

    [ testCase "keep the lowest revision only if a history break may lie between them" (fun () ->
          for lower, higher, expected in
              [ inEpoch 0L 5L, inEpoch 0L (afterBreak - 1L), None
                inEpoch 0L 5L, inEpoch 0L afterBreak, Some 5L
                inEpoch 0L afterBreak, inEpoch 0L afterBreak, None
                inEpoch 0L 5L, inEpoch 70_000L afterBreak, Some 5L
                inEpoch 0L afterBreak, SeenTable(histories[0], 4L, afterBreak), Some afterBreak ] do
              for entries in [ [ lower; higher ]; [ higher; lower ] ] do
                  let joined = joinAll entries
                  Expect.equal (entryOf "t" joined, lowestOf joined) (Some higher, expected) $"%A{entries}")

      testCase "keep the lowest revision of all, also if both were joined before" (fun () ->
          let joinedFrom lowest = joinAll [ inEpoch 0L lowest; inEpoch 0L afterBreak ]

          for first, second in [ 5L, 7L; 7L, 5L ] do
              let joined = (joinedFrom first).Join(joinedFrom second)
              Expect.equal (lowestOf joined, joined.Count) (Some 5L, 2) "the lowest revision, and the number of entries")

      testCase "have no lowest revision of a table that only one of them has" (fun () ->
          let first, second = tokenOf [ "catalogue", inEpoch 0L 5L ], tokenOf [ "t", inEpoch 0L afterBreak ]
          Expect.equal (text (first.Join second)) (text (first.Merge second)) "the token")

      testCase "forget the lowest revision when the table's entry is replaced" (fun () ->
          let latest = inEpoch 0L afterBreak
          let replaced = (joinAll [ inEpoch 0L 5L; latest ]).Instead(ReadOnlySpan(bytes "t"), &latest)
          Expect.equal (text replaced) (text (tokenOf [ "t", latest ])) "the token") ]

let private capacity =
    let history = histories[0]

    let see (token: SessionToken) (table: int, revision: int64) =
        let name, seen = bytes $"table-{table}", SeenTable(history, 1L, revision)
        token.WithRoomFor(history, ReadOnlySpan name).With(ReadOnlySpan name, &seen)

    /// Each step is a write in one of two copies of a session, or their merge.
    let steps = Gen.listOfLength 400 (Gen.zip (Gen.choose (0, 9)) (Gen.choose (0, 119)))

    [ testCase "stay within their length, and have the highest revision of each table or say that they may have dropped it" (fun () ->
          Property.check "drops" 20 steps (fun _ -> Seq.empty) (fun steps ->
              let copies = [| SessionToken.Empty; SessionToken.Empty |]

              for revision, (kind, table) in List.indexed steps do
                  if kind = 0 then
                      copies[0] <- copies[0].Merge(copies[1]).WithinMaxLength()
                  else
                      copies[kind % 2] <- see copies[kind % 2] (table, int64 revision + 1L)

              let merged = copies[1].Merge(copies[0]).WithinMaxLength()
              Expect.isLessThanOrEqual (string merged).Length SessionToken.MaxLength "the length"

              let writes =
                  [ for revision, (kind, table) in List.indexed steps do
                        if kind > 0 then table, int64 revision + 1L ]

              for KeyValue(table, revision) in Map writes do
                  let name = bytes $"table-{table}"
                  let entry = merged.Find(history, ReadOnlySpan name)

                  let isSafe =
                      if entry.HasValue then entry.Value.Revision = revision else merged.MayHaveDropped(history, ReadOnlySpan name)

                  Expect.isTrue isSafe $"table {table} has {entry}, and the session has seen {revision}"))

      testCase "keep the latest epoch of the tables that they drop" (fun () ->
          let full = List.fold see SessionToken.Empty [ for table in 1..200 -> table, 5L ]
          let later = tokenOf [ "t", SeenTable(history, 1L, SeenTable.LowestBreak, Epoch = 7L) ]
          Expect.equal (full.Merge(later).FindLatestEpoch history) 7L "the epoch") ]

let tests =
    testList
        "sessions"
        [ general
          testList "session tokens, exactly," exact
          testList "session tokens with epochs" epochs
          testList "joined session tokens" joins
          testList "session tokens of many tables" capacity ]
