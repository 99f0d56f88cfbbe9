#:sdk Microsoft.NET.Sdk.Web
#:project ../../src/Regatta.Client.Hosting
#:package OpenTelemetry.Exporter.OpenTelemetryProtocol
#:package OpenTelemetry.Extensions.Hosting
#:property RestorePackagesWithLockFile=false

// Stores prices in the `default` table, with a health check, traces and metrics. Run it with the address of a node:
//
//     dotnet run docs/examples/shop.cs -- --ConnectionStrings:regatta 127.0.0.1:8443 --urls http://127.0.0.1:5000
//     curl -X PUT http://127.0.0.1:5000/tea/3
//     curl http://127.0.0.1:5000/tea

using OpenTelemetry;
using Regatta.Client;
using Regatta.Client.Hosting;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
builder.Services.AddRegatta(builder.Configuration.GetSection("ConnectionStrings:regatta")).AddHealthCheck();
builder.Services.AddOpenTelemetry()
    .WithTracing(traces => traces.AddSource("Microsoft.AspNetCore", "Regatta.Client"))
    .WithMetrics(metrics => metrics.AddMeter("Regatta.Client"))
    .UseOtlpExporter();
WebApplication application = builder.Build();
application.MapHealthChecks("/health");
application.MapGet("/{product}", async (string product, IKeyValueTable prices, CancellationToken token) =>
    await prices.GetAsync($"price/{product}", token) is { } price ? Results.Text(price.Text) : Results.NotFound());
application.MapPut("/{product}/{price}", async (string product, string price, IKeyValueTable prices, CancellationToken token) =>
{
    await prices.PutAsync($"price/{product}", price, token: token);
    return Results.NoContent();
});
application.Run();
