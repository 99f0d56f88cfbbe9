/// Alerts, dashboards and the list of metrics, with real nodes and a real Prometheus.
module Regatta.Integration.Tests.MonitoringTests

open System
open System.IO
open System.Net.Http
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private file (path: string) = Path.Combine(Build.repository, path)
let private read (path: string) = File.ReadAllText(file path)
let private dashboards () = DirectoryInfo(file "docs/monitoring/dashboards").GetFiles "*.json" |> List.ofArray

/// What /metrics of a node says, whatever its certificate.
let private metricsOf (address: string) =
    task {
        use http =
            new HttpClient(new HttpClientHandler(UseProxy = false, ServerCertificateCustomValidationCallback = fun _ _ _ _ -> true))

        return! http.GetStringAsync $"{address}/metrics"
    }

/// A node with TLS and backups, which have metrics of their own.
let private withEverything (scratch: Scratch) (ports: Ports) =
    let certificates = IssuedCertificates(scratch.Sub "certificates")
    certificates.Found "ca"
    certificates.Issue("ca", "node", [ "127.0.0.1" ])
    let files = certificates.Files(Some "node", "ca")

    let start =
        Launch.leader
            (scratch.Sub "node")
            ports
            [ "--tls.cert"
              files.Certificate
              "--tls.key"
              files.Key
              "--tls.ca"
              files.Authorities
              "--backup.storage"
              scratch.Sub "backups" ]

    let secured (argument: string) = argument.Replace("http://", "https://", StringComparison.Ordinal)
    Rounds.ready { start with Arguments = List.map secured start.Arguments }

/// One row per metric of the nodes, with its labels.
let private reference (texts: string list) =
    let row (family: Match) =
        let name, kind, help = family.Groups[1].Value, family.Groups[2].Value, family.Groups[3].Value

        let labels =
            [ for label in Regex.Matches(family.Groups[4].Value.Split('\n')[0], "([a-z_]+)=\"") do
                  if label.Groups[1].Value <> "le" then $"`{label.Groups[1].Value}`" ]

        name, $"""| `{name}` | {kind} | {String.concat ", " labels} | {help.TrimEnd '.'} |"""

    let rows =
        texts
        |> Seq.collect (fun text -> Regex.Matches(text, @"^# TYPE (\S+) (\S+)\n# HELP \S+ (.*)\n((?:[^#].*\n)*)", RegexOptions.Multiline))
        |> Seq.sortByDescending _.Groups[4].Length
        |> Seq.map row
        |> Seq.distinctBy fst
        |> Seq.sortBy fst

    String.concat
        "\n"
        [ "<!-- Made by tests/Regatta.Integration.Tests (REGATTA_TEST_WRITE_METRICS=1): do not edit. -->"
          ""
          "# Metrics of a node"
          ""
          "At `/metrics` on the port `rest.address`, in Prometheus' text format. [Monitoring](../how-to/monitoring.md) has alerts and dashboards"
          "that use them. Metrics of backups, certificates and replication are there if the node has any."
          ""
          "| metric | type | labels | meaning |"
          "|---|---|---|---|"
          yield! Seq.map snd rows
          "" ]

/// Every expression of a dashboard, and of its variables, with Grafana's own variables replaced.
let private expressions (dashboard: FileInfo) (instance: string) =
    [ for found in Regex.Matches(File.ReadAllText dashboard.FullName, "\"(?:expr|query)\": (\"(?:[^\"\\\\]|\\\\.)*\")") do
          let text = string (JsonSerializer.Deserialize<string> found.Groups[1].Value)

          if text <> "prometheus" then
              Regex.Replace(text, @"^label_values\((.*), \w+\)$", "$1").Replace("$instance", instance).Replace("$__rate_interval", "30s") ]

/// The row of docs/how-to/monitoring.md that must be there for an alert.
let private rowOf (rule: JsonElement) =
    let text (name: string) (from: JsonElement) = string ((from.GetProperty name).GetString())

    let after =
        match (rule.GetProperty "duration").GetDouble() with
        | 0.0 -> "none"
        | seconds -> $"{seconds / 60.0} min"

    let name, severity = text "name" rule, text "severity" (rule.GetProperty "labels")
    Regex($@"^\| `{name}` \| {severity} \| .* \| {after} \|$", RegexOptions.Multiline)

let private checkRules (prometheus: Prometheus) =
    task {
        let! data = prometheus.Get "/api/v1/rules"

        let rules =
            [ for group in (data.GetProperty "groups").EnumerateArray() do
                  yield! (group.GetProperty "rules").EnumerateArray() ]

        let page = read "docs/how-to/monitoring.md"
        Expect.isNonEmpty rules "rules"

        for rule in rules do
            Expect.isTrue ((rowOf rule).IsMatch page) $"docs/how-to/monitoring.md has the row {rowOf rule}"
            let runbook = string (((rule.GetProperty "annotations").GetProperty "runbook").GetString())
            let parts = runbook.Split '#'
            Expect.isTrue (DocumentTests.leadsSomewhere (file parts[0]) parts[1]) $"a page and its heading: {runbook}"
    }

let private monitored =
    Case.ofTask "a real Prometheus has data for every expression of the dashboards, and healthy nodes fire no alert" (fun () ->
        task {
            Machine.needsCommand "monitoring" "prometheus"
            use scratch = new Scratch()
            use ports = Ports.Take()
            let! dev, clients = DocumentTests.startDev scratch "regatta dev --sites 2"
            use _ = dev
            let! other = withEverything scratch ports
            use _ = other

            let nodes =
                [ for found in Regex.Matches(dev.Output, @"^metrics: http://(.*)/metrics$", RegexOptions.Multiline) ->
                      found.Groups[1].Value ]

            let! texts =
                Task.WhenAll
                    [ metricsOf $"http://{nodes[0]}"; metricsOf $"http://{nodes[3]}"; metricsOf $"https://127.0.0.1:{ports.Rest}" ]

            // The list of metrics, and those that the rules use.
            let metrics = reference (List.ofArray texts)
            let page = file "docs/reference/metrics.md"
            if Environment.GetEnvironmentVariable "REGATTA_TEST_WRITE_METRICS" = "1" then File.WriteAllText(page, metrics)
            Expect.equal (File.ReadAllText page) metrics "docs/reference/metrics.md is out of date: run with REGATTA_TEST_WRITE_METRICS=1"

            for used in Regex.Matches(read "docs/monitoring/alerts.yaml", @"\b(regatta|process)_\w+?(?=(_sum|_count)?\{)") do
                Expect.stringContains metrics $"| `{used.Value}` |" "a metric of an alert"

            // The documented command, with the ports of these nodes, and more often than every 15 seconds.
            Expect.stringContains
                (read "docs/how-to/monitoring.md")
                "\nprometheus --config.file=docs/monitoring/prometheus.yml --storage.tsdb.path="
                "the command"

            let documented = List.zip [ "127.0.0.1:8446"; "127.0.0.1:8456"; "127.0.0.1:8466"; "127.0.0.1:8546" ] nodes
            let adapt (text: string) (port: string, mine: string) = text.Replace(port, mine)
            let configuration = documented |> List.fold adapt (read "docs/monitoring/prometheus.yml")
            let often = configuration.Replace("scrape_interval: 15s", "scrape_interval: 1s\n  evaluation_interval: 1s")
            File.WriteAllText(scratch.Sub "prometheus.yml", often)
            File.Copy(file "docs/monitoring/alerts.yaml", scratch.Sub "alerts.yaml")
            use! prometheus = Prometheus.Start(scratch.Sub "prometheus.yml", scratch.Sub "prometheus")
            do! checkRules prometheus
            use client = new Client(clients["8443"], Launch.table)

            for dashboard in dashboards () do
                let expressions = expressions dashboard nodes[0]
                Expect.isGreaterThan expressions.Length 5 "expressions"

                for expression in expressions do
                    do!
                        prometheus.Until(
                            $"{dashboard.Name} has data for {expression}",
                            fun () ->
                                task {
                                    let! _ = client.Put("key", "value")
                                    let! series = prometheus.Query expression
                                    return series |> List.exists (fun one -> not (Double.IsNaN one.Sample))
                                }
                        )

            // How fast the disk is depends on what else this machine does.
            do!
                prometheus.Until(
                    "no alert is pending",
                    fun () ->
                        task {
                            let! pending = prometheus.Query "ALERTS{alertname!=\"RegattaDiskSlow\"}"
                            return pending.IsEmpty
                        }
                )
        })

let private rules =
    testCase "promtool accepts the alerts, and they fire in its tests" (fun () ->
        Machine.needsCommand "the test of the rules" "promtool"
        use scratch = new Scratch()
        File.Copy(file "docs/monitoring/alerts.yaml", scratch.Sub "alerts.yaml")
        File.Copy(file "tests/Regatta.Integration.Tests/alert-tests.yaml", scratch.Sub "alert-tests.yaml")
        Machine.must "promtool" [ "check"; "config"; file "docs/monitoring/prometheus.yml" ] |> ignore
        Machine.must "promtool" [ "test"; "rules"; scratch.Sub "alert-tests.yaml" ] |> ignore)

let private schema =
    testCase "the dashboards match Grafana's published schema" (fun () ->
        Machine.needsCommand "Grafana's schema" "npm"
        use scratch = new Scratch()
        let packages = [ "typescript@5.9.3"; "@grafana/schema@13.2.3" ]
        Machine.must "npm" ([ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; scratch.Path ] @ packages) |> ignore
        let types = read "tests/Regatta.Integration.Tests/dashboard.ts"

        let sources =
            [ for dashboard in dashboards () do
                  let source = scratch.Sub(dashboard.Name.Replace(".json", ".ts"))
                  File.WriteAllText(source, types + File.ReadAllText dashboard.FullName)
                  source ]

        let options = "--noEmit --strict --skipLibCheck --module esnext --moduleResolution bundler --target es2022".Split ' '
        Machine.must (scratch.Sub "node_modules/.bin/tsc") (List.ofArray options @ sources) |> ignore)

let private tiles =
    testCase "the tiles of the dashboards show the present, not the last value of a node that is gone" (fun () ->
        for dashboard in dashboards () do
            use json = JsonDocument.Parse(File.ReadAllText dashboard.FullName)

            for panel in json.RootElement.GetProperty("panels").EnumerateArray() do
                if panel.GetProperty("type").ValueEquals "stat" then
                    Expect.stringContains (panel.GetRawText()) "\"instant\": true" "an instant query")

let tests = testList "monitoring" [ Tier.medium rules; Tier.medium monitored; Tier.medium schema; tiles ]
