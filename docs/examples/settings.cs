#:sdk Microsoft.NET.Sdk.Web
#:project ../../src/Regatta.Client.Configuration
#:property RestorePackagesWithLockFile=false

// Reads its settings from the keys under `shop/` in the `default` table. Run it with the address of a node:
//
//     dotnet run docs/examples/settings.cs -- --site 127.0.0.1:8443 --urls http://127.0.0.1:5000

using Regatta.Client;
using Regatta.Client.Configuration;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
builder.Configuration.AddRegatta(options =>
{
    options.Client = ClientOptions.Of(builder.Configuration["site"] ?? "127.0.0.1:8443");
    options.Prefix = "shop/";
    options.SnapshotFile = builder.Configuration["snapshot"] ?? "settings.snapshot";
});
WebApplication application = builder.Build();
application.MapGet("/", (IConfiguration settings) => settings["Greeting"] ?? "no greeting yet");
application.MapGet("/age", (IConfiguration settings) => $"{((IConfigurationRoot)settings).GetRegattaStatus()[0]}");
application.Run();
