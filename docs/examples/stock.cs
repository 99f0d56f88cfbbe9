#:project ../../src/Regatta.Client
#:property RestorePackagesWithLockFile=false

// Sells one item from an initial stock of ten. No item is sold twice, no matter how many instances run at once:
//
//     dotnet run docs/examples/stock.cs -- 127.0.0.1:8443 tea

using System.Globalization;
using Regatta.Client;

using RegattaClient client = new(ClientOptions.Of(args[0]));
IKeyValueTable table = client.Table("default");
string key = $"stock/{args[1]}";
while (true)
{
    TableEntry? stock = await table.GetAsync(key);
    int left = stock is null ? 10 : int.Parse(stock.Text, CultureInfo.InvariantCulture);
    if (left == 0)
    {
        Console.WriteLine("sold out");
        return;
    }

    // This fails if another client got there first. In that case, read the stock again and retry.
    WriteResult result = await table.TryPutAsync(key, $"{left - 1}", before: stock);
    if (result.Succeeded)
    {
        Console.WriteLine($"sold, {left - 1} left");
        return;
    }
}
