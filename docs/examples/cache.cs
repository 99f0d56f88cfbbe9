#:project ../../src/Regatta.Client
#:property RestorePackagesWithLockFile=false

// The README's cache. It prints the keys under `shop/` whenever one changes. Run it with the address of a node:
//
//     dotnet run docs/examples/cache.cs -- 127.0.0.1:8643

using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Client;
using Regatta.Client.Caching;

using RegattaClient client = new(ClientOptions.Of(args[0]));
await using var shop = await client.CacheJsonAsync("default", "shop/", ShopJson.Default.Sale);
Console.WriteLine(shop.Snapshot["shop/sale.json"].Discount);   // read from memory
await foreach (var update in shop.SubscribeAsync())            // whole revisions only
    Console.WriteLine(string.Join(", ", update.Snapshot));

record Sale(int Discount);
[JsonSourceGenerationOptions(JsonSerializerDefaults.Web, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(Sale))]
partial class ShopJson : JsonSerializerContext;
