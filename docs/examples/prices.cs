#:sdk Microsoft.NET.Sdk.Web
#:project ../../src/Regatta.Client.Hosting
#:property RestorePackagesWithLockFile=false

// A price list that works at any site. See docs/tutorials/developer.md for how to run it.

using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Client;
using Regatta.Client.Caching;
using Regatta.Client.Hosting;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
CacheOptions<Price> checks = new() { ValidateValue = price => price.Cents > 0 ? null : "a price must be positive" };
builder.Services.AddRegatta(builder.Configuration.GetSection("site"))
    .AddJsonCache("price/", ShopJson.Default.Price, checks);
WebApplication shop = builder.Build();
shop.MapHealthChecks("/health");

shop.MapGet("/price/{item}", (string item, TableCache<Price> prices) =>
    prices.Snapshot.TryGetValue($"price/{item}", out Price? price) ? Results.Text($"{price.Cents}") : Results.NotFound());

shop.MapPost("/price/{item}/raise", async (string item, IKeyValueTable table, TableCache<Price> prices) =>
{
    long revision = await table.UpdateJsonAsync($"price/{item}", old => new Price((old?.Cents ?? 0) + 1), ShopJson.Default.Price);
    await prices.WaitForRevisionAsync(revision);
});

shop.MapGet("/changes", (TableCache<Price> prices, CancellationToken left) =>
    TypedResults.ServerSentEvents(prices.SubscribeAsync(left).Select(update => string.Join(' ', update.ChangedKeys))));

shop.Run();

record Price(int Cents);

[JsonSourceGenerationOptions(JsonSerializerDefaults.Web, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(Price))]
partial class ShopJson : JsonSerializerContext;
