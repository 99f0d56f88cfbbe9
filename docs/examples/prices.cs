#:sdk Microsoft.NET.Sdk.Web
#:project ../../src/Regatta.Client.Hosting
#:property RestorePackagesWithLockFile=false

// A price list that works at any site. See docs/tutorials/developer.md for how to run it.

using Regatta.Client;
using Regatta.Client.Hosting;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
builder.Services.AddRegatta(ClientOptions.Of(builder.Configuration["site"] ?? "127.0.0.1:8443"));
WebApplication shop = builder.Build();

shop.MapGet("/price/{item}", async (string item, IKeyValueTable table) =>
    await table.GetAsync($"price/{item}") is { } price ? Results.Text(price.Text) : Results.NotFound());

shop.MapPost("/price/{item}/raise", async (string item, IKeyValueTable table) =>
{
    while (true)
    {
        TableEntry? before = await table.GetAsync($"price/{item}");
        string price = $"{int.Parse(before?.Text ?? "0") + 1}";
        if (await table.TryPutAsync($"price/{item}", price, before))
            return price;
    }
});

shop.MapGet("/changes", (IKeyValueTable table, CancellationToken left) =>
    TypedResults.ServerSentEvents(table.WatchAsync("price/", token: left).Select(change => $"{change.Key} {change.Entry?.Text}")));

shop.Run();
