namespace Regatta.Simulator.Releases

open System
open System.Collections.Generic
open System.IO
open System.Net
open System.Net.Http
open System.Security.Cryptography
open System.Text
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Regatta.Simulator

/// The servers that a plan's checks and webhook call.
type Monitoring(fleet: Fleet, ledger: Ledger) =
    let world, journal = fleet.World, fleet.Journal
    let secret = Array.init 32 byte
    let answers = List<(string * int64) * (float * Health)>()
    let delivered = HashSet<int64 * int64>()
    let mutable outage = Healthy, 0.0

    let status health =
        new HttpResponseMessage(
            match health with
            | Healthy -> HttpStatusCode.OK
            | Failing -> HttpStatusCode.ServiceUnavailable
            | _ -> HttpStatusCode.NotFound
        )

    let queryResult health =
        let result (kind: string) (value: string) = $""" "data": {{ "resultType": "{kind}", "result": {value} }} """
        let vector (value: string) = result "vector" $"""[{{ "metric": {{ "job": "shop" }}, "value": [0, "{value}"] }}]"""

        let choices =
            match health with
            | Healthy -> [ vector "0.5"; result "scalar" """[0, "1"]""" ]
            | Failing -> [ vector "+Inf"; vector "-1" ]
            | _ ->
                [ vector "NaN"
                  result "vector" "[]"
                  result "matrix" "[]"
                  """ "error": "overloaded" """
                  "<html>"
                  vector "0" + """, "warnings": ["a store is down"]"""
                  vector "0" + """, "isPartial": true""" ]

        new HttpResponseMessage(Content = new StringContent("{" + List.randomChoiceWith world.Scheduler.Random choices + "}"))

    let receive (request: HttpRequestMessage) (body: string) =
        let header (name: string) = Seq.exactlyOne (request.Headers.GetValues $"webhook-{name}")

        let signature =
            HMACSHA256.HashData(secret, Encoding.UTF8.GetBytes(String.concat "." [ header "id"; header "timestamp"; body ]))

        if header "signature" <> "v1," + Convert.ToBase64String signature then
            journal.Fail("webhook", $"{body} has a wrong signature")

        let event = JsonElement.Parse body
        let time = event.GetProperty("timestamp").GetDateTimeOffset().ToUnixTimeMilliseconds()
        delivered.Add((event.GetProperty("data").GetProperty("sequence").GetInt64(), time)) |> ignore

    let serve (request: HttpRequestMessage) (cancellation: CancellationToken) =
        task {
            let health = if journal.Seconds < snd outage then fst outage else Healthy
            let path = (nonNull request.RequestUri).AbsolutePath.Split '/'

            match request.Content with
            | Null -> answers.Add((path[1], int64 path[2]), (journal.Seconds, health))
            | NonNull content ->
                let! body = content.ReadAsStringAsync cancellation
                if health = Healthy then receive request body

            if health = Unreachable then raise (HttpRequestException(HttpRequestError.ConnectionError, "Connection refused"))
            if health = Hanging then do! Task.Delay(Timeout.InfiniteTimeSpan, world.Clock, cancellation)
            return if Array.last path = "query" then queryResult health else status health
        }

    let skipsNoEvent ({ Before = before; After = after }: Transition) =
        if not (isNull before.Webhook || isNull after.Webhook) then
            for event in after.Log do
                let isDone = before.Webhook.Done < event.Sequence && event.Sequence <= after.Webhook.Done

                if isDone && not (delivered.Contains((event.Sequence, event.TimeMs))) then
                    journal.Fail("webhook", $"{event} was skipped")

    do
        File.WriteAllText(Path.Combine(world.Files, Flags.table), "whsec_" + Convert.ToBase64String secret)
        fleet.Sites |> List.iter (fun site -> site.Options["webhook.secrets-dir"] <- world.Files)
        world.Internet <- Func<_, _, _> serve
        ledger.Decided.Add skipsNoEvent

    member _.Set(health: Health, seconds: int) = outage <- health, journal.Seconds + float seconds

    /// When the check of a ring was asked about a release, and how it answered.
    member _.Answers(ring: string, release: int64) =
        [ for subject, answer in answers do
              if subject = (ring, release) then answer ]
