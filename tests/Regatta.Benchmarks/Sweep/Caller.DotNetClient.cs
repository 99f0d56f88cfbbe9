using Regatta.Client;

namespace Regatta.Benchmarks.Sweep;

// Calls through the .NET client. etcd gets them through the generated gRPC stubs.
internal sealed partial class Caller
{
    public async Task GetThroughClientAsync(KeySet keys)
    {
        if (client.IsEtcd)
        {
            await GetAsync(keys);
            return;
        }

        TableEntry? entry = await client.DefaultTable.GetAsync(keys.Name(_random.Next(keys.Count)));
        Expect("the size of a value", keys.ValueBytes, entry?.Value.Length ?? 0);
    }

    public async Task ListThousandThroughClientAsync(KeySet keys)
    {
        if (client.IsEtcd)
        {
            await ListAsync(keys, 1_000);
            return;
        }

        // Without its last three digits, a name is the prefix of a thousand keys.
        TableListing listing = await client.DefaultTable.ListAsync(keys.Name(_random.Next(keys.Count))[..^3]);
        Expect("the number of keys of the right size", 1_000, listing.Entries.Count(entry => entry.Value.Length == keys.ValueBytes));
    }

    public Task PutThroughClientAsync(KeySet keys) =>
        client.IsEtcd ? PutAsync(keys) : client.DefaultTable.PutAsync(keys.Name(_random.Next(keys.Count)), NextValue(keys).Memory);
}
