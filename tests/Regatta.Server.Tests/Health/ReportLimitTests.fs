/// What a node keeps of the reports and announcements of a hostile site. Without nodes.
module Regatta.Server.Tests.ReportLimitTests

open System
open System.Collections
open Expecto
open Google.Protobuf
open Google.Protobuf.Reflection
open Regatta.Server.Tests.SampleReports
open Regatta.Protocol.Replication
open Regatta.Protocol.V1Ext
open Regatta.Server.Health.Reports
open Regatta.Server.Leadership

let private frozenClock =
    { new TimeProvider() with
        override _.GetTimestamp() = 0L }

let private push (latest: HealthReportCache) (source: UnprivilegedReportSender | null) (reports: SiteReport seq) =
    let batch = ReportBatch(Delta = ReportDelta())
    batch.Delta.Reports.AddRange reports
    latest.AddPushed(batch, TimeSpan.Zero, source) |> ignore

let private storedReport (report: SiteReport) =
    let latest = HealthReportCache frozenClock
    push latest null [ report ]
    Seq.tryHead latest.AllReports

let rec private paths (message: MessageDescriptor) =
    [ for field in message.Fields.InFieldNumberOrder() do
          yield [ field ]

          if field.FieldType = FieldType.Message then for rest in paths field.MessageType -> field :: rest ]

let private set (message: IMessage) (field: FieldDescriptor) (value: obj) =
    match field.Accessor.GetValue message with
    | :? IList as list -> list.Add value |> ignore
    | _ -> field.Accessor.SetValue(message, value)

/// A report that has these values in the last field of the path.
let private reportWith (path: FieldDescriptor list) (values: obj list) =
    let descend (parent: IMessage) (field: FieldDescriptor) =
        let child = field.MessageType.Parser.ParseFrom ByteString.Empty
        set parent field child
        child

    let report = healthyReport "edge"
    List.iter (set (List.fold descend report (List.take (path.Length - 1) path)) (List.last path)) values
    report

/// The value that takes the most memory for its size on the wire.
let rec private costliestValue (field: FieldDescriptor) : obj option =
    match field.FieldType with
    | FieldType.String -> Some "ab"
    | FieldType.Bytes -> Some(ByteString.CopyFromUtf8 "a")
    | FieldType.Message ->
        let message = field.MessageType.Parser.ParseFrom ByteString.Empty

        for inner in field.MessageType.Fields.InFieldNumberOrder() do
            Option.iter (set message inner) (costliestValue inner)

        Some message
    | _ -> None

let private fields = [ for path in paths SiteReport.Descriptor -> path, List.last path ]
let private unknownFields = Array.concat (List.replicate 1000 [| 0xc3uy; 0x0cuy; 8uy; 0uy; 0xc4uy; 0x0cuy |])

let private memory =
    testCase "no list in a report takes more memory than the store counts" (fun () ->
        for path, field in List.filter (fun (_, field: FieldDescriptor) -> field.IsRepeated) fields do
            let stored = (storedReport (reportWith path (List.replicate 500 (costliestValue field).Value))).Value
            let wire = stored.Report.ToByteArray()
            let before = GC.GetAllocatedBytesForCurrentThread()
            SiteReport.Parser.ParseFrom wire |> ignore
            let allocated = GC.GetAllocatedBytesForCurrentThread() - before
            Expect.isLessThanOrEqual allocated stored.MemoryBytes field.FullName)

let private unknown =
    testCase "a stored report has no unknown fields at any depth" (fun () ->
        for path, field in fields do
            if field.FieldType = FieldType.Message then
                let stored = (storedReport (reportWith path [ field.MessageType.Parser.ParseFrom unknownFields ])).Value
                Expect.isLessThan (stored.Report.CalculateSize()) 100 field.FullName)

let private texts =
    testCase "no text of a stored report has escapes, line breaks or padding" (fun () ->
        for path, field in fields do
            // The signer's certificate is never shown.
            if field.FieldType = FieldType.String && field.Name <> "signer" then
                for text in [ "a\027[2J"; "a\nb"; "a\u009bb"; "a\u202eb"; "a\u2028b"; "a    b"; String('a', 3000) ] do
                    match storedReport (reportWith path [ text ]) with
                    | Some stored -> Expect.isFalse (stored.Report.ToByteString().ToStringUtf8().Contains text) field.FullName
                    | None -> Expect.contains [ "name"; "relays" ] field.Name "only a site's name makes a report invalid")

let private shares =
    testCase "a sender's reports fill only its share of a small node, which still takes an honest tree of 1,000 sites" (fun () ->
        let limit = 18L <<< 20
        let latest = HealthReportCache(frozenClock, limit)
        let used () = latest.AllReports |> Seq.sumBy _.MemoryBytes
        let sites count (name: int -> string) = Seq.init count (name >> healthyReport)
        let signed size = Seq.map (fun (site: SiteReport) -> SiteReport(site, Consent = RelayConsent(Signer = String('x', size))))
        push latest null (sites 300 (fun _ -> "one") |> signed 5000)
        Expect.isLessThanOrEqual (used ()) (limit / 8L) "one name"
        push latest (UnprivilegedReportSender("edge", false)) (sites 1000 string |> signed 5000)
        Expect.isLessThanOrEqual (used ()) (limit / 8L + limit / 5L) "and one edge site"
        let before = Seq.length latest.AllReports
        push latest (UnprivilegedReportSender("relay", true)) (sites 1000 string |> signed 2500)
        Expect.equal (Seq.length latest.AllReports - before) 1000 "honest sites"
        push latest null (sites 1000 string |> signed 5000)
        Expect.isLessThanOrEqual (used ()) limit "all senders")

let private announcements =
    testCase "a padded announcement is not kept or passed on" (fun () ->
        let padded = Meeting.Parser.ParseFrom unknownFields
        padded.Node <- Regatta.Protocol.Replication.SiteNode.Parser.ParseFrom unknownFields
        Expect.isLessThan (EpochAnnouncementStore.ExtractAnnouncement(padded).CalculateSize()) 100 "bytes"
        padded.Signer <- String(' ', 1 <<< 20)

        Expect.throwsT<IO.InvalidDataException>
            (fun () -> EpochAnnouncementStore.ExtractAnnouncement padded |> ignore)
            "a padded certificate")

let tests = testList "report limits" [ memory; unknown; texts; shares; announcements ]
