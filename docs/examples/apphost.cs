#:package Aspire.Hosting.AppHost
#:project ../../src/Regatta.Aspire.Hosting
#:property AspireCliInvocationMode=DnxPinned
#:property ASPIRE_SUPPRESS_CLI_RUN_HOOK=true
#:property RestorePackagesWithLockFile=false

// Uses Aspire to run a leader site, a follower site, and shop.cs next to the follower. Requires the `regatta` command, and the .NET
// SDK's `dnx` command, with which the first build downloads Aspire's orchestrator and dashboard:
//
//     dotnet run docs/examples/apphost.cs
//     curl -X PUT http://127.0.0.1:5000/tea/3
//     curl http://127.0.0.1:5000/tea

using Microsoft.Extensions.Configuration;

IDistributedApplicationBuilder builder = DistributedApplication.CreateBuilder(args);
IResourceBuilder<IRegattaSite> london = builder.AddRegatta("london");
IResourceBuilder<IRegattaSite> paris = london.AddFollowerSite("paris");
builder.AddExecutable("shop", "dotnet", ".", "run", "shop.cs")
    .WithHttpEndpoint(port: builder.Configuration.GetValue("port", 5000), env: "ASPNETCORE_HTTP_PORTS")
    .WithReference(paris, connectionName: "regatta")
    .WaitFor(paris)
    .WithOtlpExporter();
builder.Build().Run();
