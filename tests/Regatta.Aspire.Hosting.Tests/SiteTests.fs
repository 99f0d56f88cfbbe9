/// Sites in applications that Aspire runs. Its orchestrator starts real nodes; there is no dashboard.
module Regatta.Aspire.Hosting.Tests.SiteTests

open System
open System.Diagnostics
open System.IO
open System.Linq
open System.Net
open System.Net.Http
open System.Reflection
open System.Threading
open System.Threading.Tasks
open Aspire.Hosting
open Aspire.Hosting.ApplicationModel
open Expecto
open Microsoft.Extensions.DependencyInjection
open Regatta.Client
open Regatta.Testing
open Regatta.Testing.Nodes
// Aspire has a TempDirectory, too.
open Regatta.Testing.Prelude

let private timeout = TimeSpan.FromMinutes 2.

let private orchestrator =
    Assembly.GetExecutingAssembly().GetCustomAttributes<AssemblyMetadataAttribute>()
    |> Seq.pick (fun attribute -> if attribute.Key = "Orchestrator" then Option.ofObj attribute.Value else None)

let private command = Build.regatta

let private compose (directory: string) =
    DistributedApplication.CreateBuilder(
        DistributedApplicationOptions(
            DisableDashboard = true,
            ProjectDirectory = directory,
            Args = [| $"--DcpPublisher:CliPath={orchestrator}"; "--DcpPublisher:DashboardPath=none" |]
        )
    )

/// Runs the application until the body has ended.
let private withApplication
    (builder: IDistributedApplicationBuilder)
    (sites: IResourceBuilder<IRegattaSite> list)
    (body: unit -> Task<unit>)
    =
    task {
        use application = builder.Build()
        do! application.StartAsync().WaitAsync timeout

        for site in sites do
            let! _ =
                application.ResourceNotifications.WaitForResourceHealthyAsync(site.Resource.Name, CancellationToken.None).WaitAsync timeout

            ()

        do! body ()
        do! application.StopAsync().WaitAsync timeout
    }

let private client (site: IResourceBuilder<IRegattaSite>) =
    task {
        let! address = site.Resource.GetConnectionStringAsync(CancellationToken.None)
        return new RegattaClient(ClientOptions(Endpoints = ClientOptions.Of(nonNull address).Endpoints, Timeout = timeout))
    }

let private follows =
    taskCase "Aspire runs a leader site and a follower site, which keep their data if they have a volume" (fun () ->
        Needs.linux "Aspire's orchestrator"

        task {
            use scratch = new TempDirectory()
            let directory = scratch.PathOf "application"
            Directory.CreateDirectory directory |> ignore

            for isAgain in [ false; true ] do
                let builder = compose directory
                let leader = builder.AddRegatta("regatta", command).WithDataVolume()
                let follower = leader.AddFollowerSite "paris"

                do!
                    withApplication builder [ leader; follower ] (fun () ->
                        task {
                            use! followerClient = client follower
                            let table = followerClient.Table "default"
                            let! before = table.GetAsync "greeting"
                            Expect.equal (not (isNull before)) isAgain "what an earlier run has written"
                            let! _ = table.PutAsync("greeting", "hello")
                            use! leaderClient = client leader
                            let! greeting = leaderClient.Table("default").GetAsync "greeting"
                            Expect.equal (nonNull greeting).Text "hello" "a write at the follower site reaches the leader site"
                        })
        })

let private containers =
    taskCase "a site in a container has its ports, its role, and the address of its leader site" (fun () ->
        task {
            let builder = DistributedApplication.CreateBuilder [| "--operation"; "publish" |]
            let leader = builder.AddRegattaContainer("regatta", "registry.test/regatta:0.1.0")
            let follower = leader.AddFollowerSite("paris").WithDataVolume "paris"
            use application = builder.Build()

            let run (site: IResourceBuilder<IRegattaSite>) =
                task {
                    let image = site.Resource.Annotations.OfType<ContainerImageAnnotation>() |> Seq.exactlyOne
                    Expect.equal (image.Image, image.Tag) ("registry.test/regatta", "0.1.0") "the image"
                    let ports = [ for endpoint in site.Resource.GetEndpoints() -> endpoint.EndpointName, endpoint.TargetPort ]
                    Expect.equal ports [ "api", Nullable 8443; "replication", Nullable 8444; "rest", Nullable 8446 ] "the image's ports"
                    let context = application.Services.GetRequiredService<DistributedApplicationExecutionContext>()

                    let settings =
                        ExecutionConfigurationBuilder.Create(site.Resource).WithArgumentsConfig().WithEnvironmentVariablesConfig()

                    let! built = settings.BuildAsync context

                    return
                        [ for struct (argument, _) in built.Arguments -> argument ],
                        [ for pair in built.EnvironmentVariables -> pair.Key, pair.Value ]
                }

            let! first = run leader
            Expect.equal first ([ "leader" ], [ "REGATTA_TABLES_NAMES", "default" ]) "the leader site"
            let! second = run follower

            Expect.equal
                second
                ([ "follower" ],
                 [ "REGATTA_REPLICATION_LEADER_ADDRESS", "{regatta.bindings.replication.url}"; "REGATTA_DATA_DIR", "/var/lib/regatta" ])
                "the follower site"
        })

/// The answer of a server that an application starts.
let private waitForResponse (application: Process) (call: unit -> Task<HttpResponseMessage>) =
    task {
        let mutable answer = None

        while Option.isNone answer do
            if application.HasExited then failtest "the sample has ended"

            try
                let! response = call ()
                answer <- Some response
            with :? HttpRequestException ->
                do! Task.Delay(TimeSpan.FromMilliseconds 200., TimeProvider.System)

        return answer.Value
    }

let private sample =
    taskCase "the sample apphost.cs runs two sites and an application, of which the dashboard can be seen" (fun () ->
        Needs.linux "signals"

        AsyncDisposal.run (fun () ->
            task {
                use ports = Ports.Take()
                let file = Path.Combine(Build.repository, "docs/examples/apphost.cs")

                let start =
                    ProcessStartInfo(
                        "dotnet",
                        [ "run"; "-c"; "Release"; "--no-launch-profile"; file; "--"; "--port"; string ports.Base ],
                        RedirectStandardOutput = true
                    )

                let path = Environment.GetEnvironmentVariable "PATH"
                // The sample's build needs `dnx`, which not every installation of the SDK puts on the PATH.
                let sdk = Path.GetFullPath("../../..", Runtime.InteropServices.RuntimeEnvironment.GetRuntimeDirectory())

                // As in apphost.run.json, with other ports.
                for name, value in
                    [ "DOTNET_ENVIRONMENT", "Development"
                      "ASPIRE_ALLOW_UNSECURED_TRANSPORT", "true"
                      "ASPNETCORE_URLS", $"http://localhost:{ports.Base + 1}"
                      "ASPIRE_DASHBOARD_OTLP_ENDPOINT_URL", $"http://localhost:{ports.Base + 2}"
                      "ASPIRE_RESOURCE_SERVICE_ENDPOINT_URL", $"http://localhost:{ports.Base + 3}"
                      "PATH", $"{Path.GetDirectoryName command}:{path}:{sdk}" ] do
                    start.Environment[name] <- value

                use application = nonNull (Process.Start start)
                use http = new HttpClient()

                try
                    let url = $"http://127.0.0.1:{ports.Base}"
                    let! put = waitForResponse application (fun () -> http.PutAsync($"{url}/tea/3", null))
                    Expect.equal put.StatusCode HttpStatusCode.NoContent "written"
                    let! price = http.GetStringAsync $"{url}/tea"
                    Expect.equal price "3" "its price"
                    let! dashboard = waitForResponse application (fun () -> http.GetAsync $"http://localhost:{ports.Base + 1}/login")
                    Expect.equal dashboard.StatusCode HttpStatusCode.OK "the dashboard"
                finally
                    // Then the orchestrator ends what it has started.
                    Machine.signal Signal.terminate application.Id |> ignore
                    application.WaitForExit()
            }))

let tests = testList "Aspire" [ Tier.medium follows; containers; Tier.long sample ]
